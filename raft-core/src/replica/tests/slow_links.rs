//! Late responses, large messages and stalls.

use core::assert_matches;

use super::*;

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn heartbeat() -> Event {
    let append = AppendEntries {
        term: Term(1),
        prev_log_index: LogIndex(1),
        prev_log_term: Term(1),
        entries: Vec::new(),
        leader_commit: LogIndex(1),
        round: Round(1),
    };
    received("n2", Message::AppendEntries(append))
}

fn connected_follower() -> Replica {
    let mut replica = following();
    happens(&mut replica, at(1), Event::Connected { peer: node("n2") });
    replica
}

fn timeouts(replica: &Replica) -> (u128, u128) {
    let timing = replica.consensus().timing();
    (timing.election_timeout_min.as_millis(), timing.election_timeout_max.as_millis())
}

fn read_index_request(actions: &[Action]) -> RequestId {
    let request = actions.iter().find_map(|action| match action {
        Action::Send { message: Message::ReadIndex { request }, .. } => Some(*request),
        _ => None,
    });
    request.expect("the follower asks for a read index")
}

fn read_index(request: RequestId) -> Event {
    received("n2", Message::ReadIndexReply { request, index: Some(LogIndex(1)) })
}

#[test]
fn a_late_read_index_serves_only_the_reads_that_arrived_before_its_request() {
    let mut replica = connected_follower();
    let first = read_index_request(&happens(&mut replica, at(2), query(1, at(5000))));
    happens(&mut replica, at(100), heartbeat());
    read_index_request(&happens(&mut replica, at(160), Event::Tick));
    happens(&mut replica, at(200), heartbeat());
    let third = read_index_request(&happens(&mut replica, at(220), query(2, at(5000))));
    let unknown = happens(&mut replica, at(225), read_index(RequestId(third.0 + 1)));
    assert_eq!((reported(&unknown, 1), reported(&unknown, 2)), (None, None));
    let actions = happens(&mut replica, at(230), read_index(first));
    assert_matches!((reported(&actions, 1), reported(&actions, 2)), (Some(Reply::Found(_)), None));
    assert_matches!(reported(&happens(&mut replica, at(240), read_index(third)), 2), Some(Reply::Found(_)));
}

/// A leader that gets only commands of this size from `n2`, for longer than an election timeout.
fn after_forwards(replica: Replica, bytes: usize) -> Replica {
    after_forwards_until(replica, bytes, 700)
}

fn after_forwards_until(mut replica: Replica, bytes: usize, until: u64) -> Replica {
    for now in (325..until).step_by(25) {
        let command = Command { session: None, data: vec![0; bytes].into() };
        let forward = Message::Forward { request: RequestId(now), command };
        happens(&mut replica, at(now), received("n2", forward));
        happens(&mut replica, at(now), Event::Tick);
    }
    replica
}

fn leading_with_response() -> Replica {
    let mut replica = leading();
    happens(&mut replica, at(300), received("n2", matched(0)));
    replica
}

#[test]
fn commands_that_can_fill_a_link_count_as_contact_with_a_follower() {
    let replica = after_forwards(leading_with_response(), 2500);
    assert_eq!(replica.consensus().role(), Role::Leader);
    assert_eq!(replica.consensus().commit_index(), LogIndex::ZERO, "it acknowledges no entry");
}

#[test]
fn a_few_commands_do_not_excuse_a_follower_that_has_stopped_responding() {
    assert_eq!(after_forwards(leading_with_response(), 100).consensus().role(), Role::Follower);
}

/// Its disk hangs, and delays every response, while its clients go on writing.
#[test]
fn commands_excuse_a_follower_for_at_most_ten_election_timeouts() {
    for (until, role) in [(3300, Role::Leader), (3700, Role::Follower)] {
        let replica = after_forwards_until(leading_with_response(), 2500, until);
        assert_eq!(replica.consensus().role(), role, "at {until} ms");
    }
}

#[test]
fn adapted_timeouts_do_not_multiply_the_time_for_which_commands_excuse_a_follower() {
    let mut replica = leading_with_response();
    replica.enable_adaptive_timing();
    happens(&mut replica, at(300), Event::Connected { peer: node("n2") });
    replica.observe(at(300), Observation::RoundTrip { peer: node("n2"), time: millis(200) });
    assert_eq!(timeouts(&replica), (600, 1200));
    assert_eq!(after_forwards_until(replica, 2500, 4600).consensus().role(), Role::Follower);
}

/// Its disk hangs, so it cannot store the leader's term.
#[test]
fn commands_do_not_excuse_a_follower_that_has_never_responded() {
    assert_eq!(after_forwards(leading(), 2500).consensus().role(), Role::Follower);
}

#[test]
fn a_partly_received_message_counts_as_contact_only_if_it_is_from_the_leader() {
    for (sender, role) in [("n2", Role::Follower), ("n3", Role::PreCandidate)] {
        let mut replica = connected_follower();
        for now in (25..1000).step_by(25) {
            replica.observe(at(now), Observation::Receiving { peer: node(sender) });
            let actions = happens(&mut replica, at(now), Event::Tick);
            let responds =
                |action: &Action| matches!(action, Action::Send { message: Message::AppendReply(_), .. });
            assert_eq!(actions.iter().any(responds), sender == "n2");
        }
        assert_eq!(replica.consensus().role(), role);
    }
}

#[test]
fn a_leader_keeps_its_quorum_while_a_follower_sends_a_large_message() {
    let mut replica = leading();
    for now in (325..2000).step_by(25) {
        replica.observe(at(now), Observation::Receiving { peer: node("n2") });
        happens(&mut replica, at(now), Event::Tick);
    }
    assert_eq!(replica.consensus().role(), Role::Leader);
}

#[test]
fn timeouts_follow_the_round_trip_time_unless_they_are_fixed() {
    let measure = |replica: &mut Replica, times: &[u64]| {
        for time in times {
            replica.observe(at(2), Observation::RoundTrip { peer: node("n2"), time: millis(*time) });
        }
        timeouts(replica)
    };
    let mut replica = connected_follower();
    assert_eq!(measure(&mut replica, &[200]), (150, 300));
    replica.enable_adaptive_timing();
    assert_eq!(measure(&mut replica, &[200]), (600, 1200));
    assert_eq!(measure(&mut replica, &[1, 9000]), (150, 300), "one pause does not count");
    assert_eq!(measure(&mut replica, &[9000; 5]), (3000, 6000));
    happens(&mut replica, at(3), Event::Disconnected { peer: node("n2"), process_died: false });
    assert_eq!(timeouts(&replica), (150, 300));
}

#[test]
fn recurring_stalls_lengthen_the_timeouts_for_a_minute() {
    let mut replica = connected_follower();
    replica.enable_adaptive_timing();
    let mut now = 1;
    happens(&mut replica, at(now), heartbeat());
    let mut stall_then_run = |stall: u64, heartbeats: u64| {
        now += stall;
        for _ in 0..heartbeats {
            now += 50;
            happens(&mut replica, at(now), heartbeat());
        }
        timeouts(&replica)
    };
    assert_eq!(stall_then_run(5000, 30), (150, 300));
    assert_eq!(stall_then_run(400, 30), (150, 300));
    assert_eq!(stall_then_run(80, 30), (400, 800));
    assert_eq!(stall_then_run(900, 30), (1000, 2000));
    assert_eq!(stall_then_run(0, 1200), (150, 300));
}
