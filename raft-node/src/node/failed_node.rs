//! What a node does after its replica has panicked.

use std::any::Any;

use raft_core::replica::{Refused, Replica, Reply};
use raft_core::types::{EntryId, LogIndex};
use tokio::sync::mpsc;

use super::{Input, Node, NodeReply, RequestError};
use crate::disk::Disk;
use crate::disk::recorder::Recorder;
use crate::node::inbox::LogPart;

/// The maximum entries, and approximate bytes, per batch for the reader of a recording.
const MAX_ENTRIES: usize = 4096;
const MAX_ENTRY_BYTES: usize = 1 << 20;

/// A node whose replica has panicked. It responds to all requests with the failure, and still provides its
/// log to the reader of a recording.
pub(super) struct FailedNode {
    pub(super) panic: Box<dyn Any + Send>,
    pub(super) replica: Replica,
    pub(super) _recorder: Recorder,
    pub(super) _disk: Box<dyn Disk>,
    pub(super) inbox: mpsc::Receiver<Input>,
}

impl FailedNode {
    /// Responds to requests until the host stops the node.
    pub(super) async fn serve_failure(mut self, node: &Node, reason: &str) {
        let mut stop_requested = node.shared.stop_requested.subscribe();
        loop {
            tokio::select! {
                _ = stop_requested.wait_for(|requested| *requested) => return,
                input = self.inbox.recv() => match input {
                    Some(input) => self.answer(input, reason),
                    None => return,
                }
            }
        }
    }

    fn answer(&self, input: Input, reason: &str) {
        let error = || RequestError::node_failed(reason);
        let refusal = || NodeReply::new(Reply::Refused(Refused::Failed), Some(error()));
        match input {
            Input::Propose { respond, .. }
            | Input::Query { respond, .. }
            | Input::Administer { respond, .. } => respond.send(refusal()),
            Input::Beginning(respond) => {
                let _ = respond.send(beginning(&self.replica));
            }
            Input::Entries { first, last, respond } => {
                let _ = respond.send(entries(&self.replica, first, last));
            }
            // Dropping `respond` tells the others that the node has failed.
            _ => {}
        }
    }
}

/// Returns the entry before the log's first, and the oldest snapshot that the log continues.
pub(super) fn beginning(replica: &Replica) -> (EntryId, Option<EntryId>) {
    (replica.consensus().log().base(), replica.consensus().oldest_snapshot())
}

/// Returns the next entries of a range of the log, few enough to clone them quickly, or where they are.
pub(super) fn entries(replica: &Replica, first: LogIndex, last: LogIndex) -> LogPart {
    let log = replica.consensus().log();
    if let Some(stored) = replica.stored_entries(first) {
        let indexes = (first.0..=last.min(log.cold()).0).take(MAX_ENTRIES);
        return LogPart::Stored(stored, indexes.map_while(|index| log.term_at(LogIndex(index))).collect());
    }
    let mut bytes = 0;
    let mut few = Vec::new();
    for entry in log.range(first..=last.min(log.last_index())).take(MAX_ENTRIES) {
        if bytes >= MAX_ENTRY_BYTES {
            break;
        }
        bytes += entry.cost();
        few.push(entry.clone());
    }
    LogPart::Here(few)
}
