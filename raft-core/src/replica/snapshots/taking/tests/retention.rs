//! What a restart finds of the history, of corrupt snapshots, and of leases during an outage.

use core::assert_matches;

use super::*;
use crate::types::Level;

const BUDGET: u64 = 40_000;

/// Restarts the server as a node does. Snapshots are taken only on request.
fn restart(server: Server) -> Server {
    let Recovery::Found(found) = recover(&server.files, &name(), LOG).unwrap() else { panic!("no log") };
    let mut files = server.files;
    found.repairs.iter().for_each(|op| op.carry_out(&mut files));
    let options = Options {
        level: Level::LATEST,
        configuration: Configuration::new([name()]),
        timing: Timing::default(),
        seed: 1,
        snapshot_every: SnapshotEvery::default(),
        now: Time::ZERO,
    };
    let stored = RecoveredState::from(*found).rebuilding_history();
    let mut replica = Replica::new(stored, Box::new(Store::new()), options);
    replica.retain_history(BUDGET);
    Server::run(files, replica)
}

fn write_and_snapshot(server: &mut Server, writes: u64) {
    server.write(writes);
    let deadline = server.now + Duration::from_secs(9);
    server.happens(Event::Administer { token: Token(2), deadline, task: Task::Snapshot });
}

fn wait(server: &mut Server, seconds: u64) {
    for _ in 0..seconds * 10 {
        server.now = server.now + Duration::from_millis(100);
        server.happens(Event::Tick);
    }
}

fn store(server: &Server) -> &Store {
    server.replica.machine().unwrap()
}

fn log_bytes(server: &Server) -> u64 {
    server.files.iter().filter(|(name, _)| name.starts_with("log-")).map(|(_, file)| file.len() as u64).sum()
}

#[test]
fn the_history_is_retained_within_bounds_whatever_the_snapshots_and_restarts() {
    for (writes, restart_every) in [(5, 1), (5, 50), (37, 3), (150, 2)] {
        let mut server = restart(Server::new(EVERY));
        for round in 1..=1200 / writes {
            write_and_snapshot(&mut server, writes);
            assert!(server.snapshot_files().len() <= 4, "{:?}", server.snapshot_files());
            if round % restart_every == 0 {
                server = restart(server);
                assert_eq!(server.replica.take_snapshot_corruptions(), [""; 0]);
                let changes = store(&server).changes_after(LogIndex::ZERO).count() as u64;
                // A write and its share of the marks take 130 to 250 bytes.
                assert!(changes >= (round * writes).min(BUDGET / 250), "{changes} after {round} x {writes}");
                assert!(changes <= 2 * (BUDGET / 130 + writes), "{changes} after {round} x {writes}");
            }
        }
        assert!(store(&restart(server)).oldest() > LogIndex(300), "the old log is deleted");
    }
}

#[test]
fn a_full_disk_takes_precedence_over_the_history() {
    let mut server = restart(Server::new(EVERY));
    (0..15).for_each(|_| write_and_snapshot(&mut server, 10));
    let before = log_bytes(&server);
    server.replica.fill_disk();
    server.happens(Event::Tick);
    assert!(log_bytes(&server) < before / 2, "{} of {before} bytes", log_bytes(&server));
}

#[test]
fn any_corrupt_snapshot_is_reported_and_replaced_after_a_start() {
    for (rounds, position) in [(1, 0), (2, 0), (2, 1), (16, 0), (16, 1), (16, 2)] {
        let mut server = restart(Server::new(EVERY));
        (0..rounds).for_each(|_| write_and_snapshot(&mut server, 50));
        let (content, name) = (server.content(), server.snapshot_files()[position].clone());
        let file = server.files.get_mut(&name).unwrap();
        let middle = file.len() / 2;
        file[middle] ^= 4;
        let mut server = restart(server);
        let found = server.replica.take_snapshot_corruptions();
        assert_matches!(&found[..], [only] if only.contains(&name), "{name}: {found:?}");
        wait(&mut server, 2);
        let mut server = restart(server);
        assert_eq!((server.replica.take_snapshot_corruptions(), server.content()), (vec![], content));
    }
}

#[test]
fn a_clean_stop_stores_the_commit_index() {
    let mut server = Server::new(EVERY);
    server.write(3);
    server.happens(Event::Stop { deadline: server.now + Duration::from_secs(2) });
    let Recovery::Found(found) = recover(&server.files, &name(), LOG).unwrap() else { panic!("no log") };
    assert_eq!(found.commit_hint, server.replica.last_applied());
}

/// Makes the disk hang at a write. Returns the event that ends that.
fn hang_disk(server: &mut Server) -> Event {
    let command = Command { session: None, data: Bytes::new() };
    server.replica.step(server.now, Event::Propose { token: Token(3), deadline: server.now, command });
    let [Action::Disk(batch)] = &server.replica.drain()[..] else { panic!("no write") };
    batch.ops.iter().for_each(|op| op.carry_out(&mut server.files));
    Event::Persisted(batch.seq)
}

fn fill_disk(server: &mut Server) -> Event {
    server.replica.fill_disk();
    server.happens(Event::Tick);
    Event::DiskHasSpace
}

#[test]
fn a_lease_keeps_its_remaining_time_while_nothing_can_be_committed() {
    let has_lease = |server: &Server| {
        let all = Query::Leases { after: kv::LeaseId(0), limit: 1, keys: false };
        QueryAnswer::decode(&server.replica.query_machine(&all.encode())) != QueryAnswer::Leases(vec![])
    };
    for (outage, seconds) in [hang_disk, fill_disk].into_iter().flat_map(|outage| [(outage, 4), (outage, 60)])
    {
        let mut server = restart(Server::new(EVERY));
        // Leases need a higher level.
        wait(&mut server, 1);
        server.propose(None, &kv::Command::Grant { lease: None, ttl_ms: 5000 });
        wait(&mut server, 2);
        let repair = outage(&mut server);
        wait(&mut server, seconds);
        server.happens(repair);
        wait(&mut server, 2);
        assert!(has_lease(&server), "after {seconds} s");
        wait(&mut server, 2);
        assert!(!has_lease(&server), "nobody has renewed it");
    }
}
