//! Snapshots that are taken because the last one failed.

use super::*;

/// Nothing is written meanwhile, so no mark is due. The backoff doubles.
#[test]
fn a_snapshot_that_could_not_be_written_is_taken_once_the_fault_is_over() {
    let mut server = Server::new(EVERY);
    let faults = 4;
    server.failures = vec![Some(BackgroundErrorKind::Other); 2 * faults].into();
    while server.replica.snapshots().problem.is_none() {
        server.write(1);
    }
    let applied = server.replica.last_applied();
    let mut waited = vec![];
    while server.replica.snapshots().problem.is_some() {
        let deadline = server.replica.deadline();
        let failed = server.notices.len();
        server.now = deadline;
        server.happens(Event::Tick);
        if server.notices.len() > failed {
            waited.push(server.now);
        }
    }
    let pauses: Vec<u64> = waited.windows(2).map(|two| two[1].since(two[0]).as_secs()).collect();
    assert_eq!(pauses, [2, 4, 8]);
    assert_eq!(server.taken(), [applied.0]);
    let state = server.state();
    assert_eq!(server.restart().content(), state.2);
}
