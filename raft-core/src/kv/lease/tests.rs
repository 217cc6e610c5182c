//! Tests of lease ids and timers.

use proptest::prelude::*;

use super::*;

fn put(leases: &mut Leases, id: LeaseId) {
    leases.put(id, Lease::granted(1000, LogIndex(1), None));
}

#[test]
fn the_digest_of_a_lease_includes_its_flags() {
    let digest = |flags| Lease { flags, ..Lease::granted(1000, LogIndex(1), None) }.digest(LeaseId(1));
    assert_ne!(digest(0), digest(Lease::UNRENEWED));
}

/// If each search began anew, this would take minutes.
#[test]
fn many_leases_of_one_command_are_found_in_time() {
    const COUNT: u64 = 50_000;
    let mut leases = Leases::default();
    for n in 0..COUNT {
        let id = leases.free_id(LogIndex(7));
        assert_eq!(id, LeaseId(7 + n));
        put(&mut leases, id);
    }
    // Later commands replace them in any order.
    for n in 0..COUNT {
        let index = LogIndex(8 + n / 2);
        let id = leases.free_id(index);
        put(&mut leases, id);
        leases.remove(LeaseId(7 + n * 7919 % COUNT));
    }
}

#[test]
fn timers_are_encoded_in_few_bytes() {
    let mut leases = Leases::default();
    for n in 0..3000 {
        leases.set_time(Time::from_micros(n * 7 % 50));
        put(&mut leases, LeaseId((1 << 40) + n));
    }
    put(&mut leases, LeaseId(u64::MAX));
    leases.set_time(Time::from_micros(1_000_005));
    assert!(!leases.due().is_empty());
    let encoded = leases.encode_timers();
    assert!(encoded.len() < 4 * 3000, "{} bytes", encoded.len());
    assert_eq!(LeaseTimers::decode(&encoded), Some(leases.timers));
}

#[test]
fn frequent_elections_extend_a_lease_by_at_most_its_ttl_and_the_time_without_a_leader() {
    let at = |ms: u64| Time::from_micros(ms * 1000);
    for (paused, expected) in [(0, 2000), (60_000, 62_000)] {
        let mut leases = Leases::default();
        put(&mut leases, LeaseId(1));
        leases.pause(Duration::from_millis(paused));
        let expired = (paused..paused + 5000).step_by(100).find(|ms| {
            leases.set_time(at(*ms));
            leases.restart();
            leases.next_due().is_some_and(|due| due <= at(*ms)) && !leases.due().is_empty()
        });
        assert_eq!(expired, Some(expected));
    }
}

/// Grants leases at these times, and returns the time and size of each command that expires some.
fn expiries(ttl_ms: u64, grants: &[u64]) -> Vec<(u64, usize)> {
    let mut leases = Leases::default();
    let mut commands = Vec::new();
    for ms in 0..2 * ttl_ms {
        let now = Time::from_micros(ms * 1000);
        leases.set_time(now);
        for (id, _) in (1..).zip(grants).filter(|(_, at)| **at == ms) {
            leases.put(LeaseId(id), Lease::granted(ttl_ms, LogIndex(1), None));
        }
        if leases.next_due().is_some_and(|due| due <= now) {
            let expired = leases.due();
            commands.push((ms, expired.len()));
            expired.into_iter().for_each(|(id, _)| leases.remove(id));
        }
    }
    commands
}

#[test]
fn close_expiries_share_a_command_but_a_single_one_or_a_backlog_does_not_wait() {
    let grants = [0, 1, 50, 100, 101, 333];
    assert_eq!(expiries(9000, &grants), [(9000, 1), (9100, 3), (9200, 1), (9333, 1)]);
    assert_eq!(expiries(1000, &[0, 1, 2, 50]), [(1000, 1), (1020, 2), (1050, 1)]);
    assert_eq!(expiries(1000, &[0; 1500]), [(1000, 1024), (1001, 476)]);
}

#[derive(Clone, Debug)]
enum Step {
    New,
    Put(u64),
    Remove(u64),
    Later(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::New),
        1 => (0..40_u64).prop_map(Step::Put),
        3 => (0..40_u64).prop_map(Step::Remove),
        1 => (0..9_u64).prop_map(Step::Later),
    ]
}

proptest! {
    #[test]
    fn a_new_lease_gets_the_first_free_id(steps in proptest::collection::vec(step(), 0..80)) {
        let mut leases = Leases::default();
        let mut index = 1;
        for step in steps {
            match step {
                Step::New => {
                    let first = (index..).map(LeaseId).find(|id| !leases.contains(*id));
                    let id = leases.free_id(LogIndex(index));
                    prop_assert_eq!(Some(id), first);
                    put(&mut leases, id);
                }
                Step::Put(id) => put(&mut leases, LeaseId(id)),
                Step::Remove(id) => leases.remove(LeaseId(id)),
                Step::Later(by) => index += by,
            }
        }
    }
}
