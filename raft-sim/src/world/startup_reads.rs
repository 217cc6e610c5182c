//! Checks that a restarted server serves no state from before its stored commit index. Each process gets a
//! stale read of the store and of each object as soon as it starts.

use std::time::Duration;

use raft_core::kv::Query;
use raft_core::parts::ObjectStatus;
use raft_core::replica::{Action, Consistency, Event, Reply, Token};
use raft_core::types::LogIndex;

use super::World;
use crate::objects::recorded_outcomes::last_recorded_batch;

/// The token of the read of the store. Those of the objects follow.
const FIRST_TOKEN: u64 = u64::MAX - 200;
const MAX_PARTS: u64 = 100;

const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the part that a startup read with this token is for: 0 is the store, and the objects follow.
pub(super) fn part_of(token: Token) -> Option<usize> {
    token.0.checked_sub(FIRST_TOKEN).filter(|part| *part < MAX_PARTS).map(|part| part as usize)
}

impl World {
    /// Sends the reads to a process that has just started.
    pub(super) fn send_startup_reads(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let replica = node.replica.as_ref().expect("it is up");
        node.stored_commit = replica.consensus().commit_index();
        let has_store = self.under_test.is_none() && self.disaster.is_none();
        if !has_store || self.is_interactive || node.stored_commit.0 == 0 {
            return;
        }
        let mut queries = vec![Query::revision().encode()];
        queries.extend(node.copies.iter().map(|copy| self.objects.all[copy.object].address.nothing()));
        let deadline = node.clock.read(self.now) + READ_TIMEOUT;
        for (token, query) in (FIRST_TOKEN..).map(Token).zip(queries) {
            self.enqueue_event(at, Event::Query { token, deadline, consistency: Consistency::Stale, query });
        }
    }

    /// Whether the next command of an object needs an outcome record that the log up to `index` lacks.
    fn lacks_record(&self, object: &ObjectStatus<'_>, index: LogIndex) -> bool {
        let log =
            self.checks.committed().iter().map(|(entry, _)| entry).take_while(|entry| entry.index <= index);
        self.objects.all.iter().any(|planned| planned.address == *object.address && planned.has_records)
            && last_recorded_batch(log, object.address.name()) <= object.applied
    }

    /// Checks the responses to all reads in a turn, including those of clients.
    pub(super) fn check_monotonic_reads(&self, at: usize, actions: &[Action]) {
        let node = &self.nodes[at];
        let replica = node.replica.as_ref().expect("it is up");
        for action in actions {
            let Action::Answer { token, reply: Reply::Found(_) } = action else { continue };
            // The replica no longer lists an object once it has replayed its removal.
            let object = part_of(*token).and_then(|part| {
                let address = &self.objects.all[node.copies[part.checked_sub(1)?].object].address;
                replica.objects().find(|object| object.address == address)
            });
            let applied = object.map_or(replica.handed_out(), |object| object.applied);
            let awaits_record =
                || object.is_some_and(|object| self.lacks_record(&object, node.stored_commit));
            assert!(
                applied >= node.stored_commit || awaits_record(),
                "Monotonic Reads: {} served the state at {applied}, and had stored the commit index {}",
                node.id,
                node.stored_commit
            );
        }
    }
}
