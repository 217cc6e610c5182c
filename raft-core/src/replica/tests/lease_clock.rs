//! When a replica pauses the timers of its store.

use super::*;
use crate::state_machine::Committed;

/// Responds to a query with the total time for which its timers were paused.
struct PauseCounter(Duration);

impl StateMachine for PauseCounter {
    fn apply(&mut self, _: &[Committed<'_>]) -> Vec<Bytes> {
        unreachable!("the log has no commands")
    }

    fn query(&self, _: &Bytes) -> Bytes {
        alloc::format!("{:?}", self.0).into()
    }

    fn pause_timers(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

#[test]
fn the_timers_pause_while_an_entry_is_uncommitted_for_longer_than_an_election_timeout() {
    let mut replica = following();
    replica.machine = CompositeMachine::single(AccessGuard::new(Box::new(PauseCounter(Duration::ZERO))));
    for (millis, committed, paused) in
        [(1, 1, "0ns"), (151, 1, "0ns"), (301, 1, "0ns"), (302, 2, "1ms"), (400, 2, "1ms")]
    {
        let append = AppendEntries {
            term: Term(1),
            prev_log_index: LogIndex::ZERO,
            prev_log_term: Term(0),
            entries: entries(2),
            leader_commit: LogIndex(committed),
            round: Round(1),
        };
        happens(&mut replica, at(millis), received("n2", Message::AppendEntries(append)));
        assert_eq!(replica.query_machine(&Bytes::new()), paused, "at {millis} ms");
    }
}
