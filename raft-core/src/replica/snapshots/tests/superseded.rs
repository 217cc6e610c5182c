//! A received snapshot replaces the log while the record of an earlier snapshot is on its way to the disk.

use super::servers::{Server, connect, elect, exchange, snapshot_file};
use crate::disk::BackgroundOp;
use crate::types::{EntryId, LogIndex, Term};

#[test]
fn a_recorded_snapshot_is_kept_until_the_record_of_the_next_is_durable() {
    let mut leader = Server::leader("n1", &snapshot_file(20, 100));
    let mut follower = Server::fresh("n2");
    connect(&mut leader, &mut follower);
    elect(&mut leader);
    exchange(&mut leader, &mut follower, u64::MAX);
    let own = 22;
    let received = 60;
    let [own, received] = [own, received].map(|index| EntryId { index: LogIndex(index), term: Term(2) });
    follower.writes_log = false;
    follower.replica.consensus.install(received);
    for snapshot in [own, received] {
        follower.replica.log_snapshot(snapshot);
        follower.drain();
    }
    let is_removal = |op: &BackgroundOp| matches!(op, BackgroundOp::Remove { .. });

    let record = follower.log_batches.remove(0);
    follower.write_log(&record);
    follower.drain();
    assert!(!follower.asked.iter().any(is_removal), "recovery needs the file");

    follower.writes_log_again();
    assert!(follower.asked.iter().any(is_removal));
    assert_eq!(follower.replica.consensus().latest_snapshot(), Some(received));
}
