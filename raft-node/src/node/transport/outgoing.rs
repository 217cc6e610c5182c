//! The frames that wait for the connections to the peers.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::entry::Entry;
use raft_core::message::{AppendEntries, Message, Round};
use raft_core::types::{LogIndex, NodeId, Term};
use tokio::sync::mpsc;

use super::frame;

/// The maximum number of batches that wait for one peer. Further ones are dropped, as a network might do.
const MAX_QUEUED_BATCHES: usize = 1024;

/// The capacity for the frame of a message without its entries. Most other messages fit into it, too.
const FRAME_OVERHEAD: usize = 96;

/// The queues of frames to the peers.
#[derive(Debug, Default)]
pub(crate) struct OutgoingQueues {
    queues: BTreeMap<NodeId, PeerQueue>,
    /// The frames of this iteration that have entries. Followers that are up to date share them.
    appends: Vec<(AppendKey, Bytes)>,
}

#[derive(Debug)]
struct PeerQueue {
    sender: mpsc::Sender<Vec<Bytes>>,
    /// The frames of this iteration.
    batch: Vec<Bytes>,
}

/// Identifies an `AppendEntries` of this server. A leader never changes an entry in its term (paper §5.3).
#[derive(Debug, PartialEq, Eq)]
struct AppendKey {
    term: Term,
    after: LogIndex,
    entries: usize,
    commit: LogIndex,
    round: Round,
}

impl AppendKey {
    fn of(message: &AppendEntries) -> AppendKey {
        let AppendEntries { term, prev_log_index, prev_log_term: _, entries, leader_commit, round } = message;
        AppendKey {
            term: *term,
            after: *prev_log_index,
            entries: entries.len(),
            commit: *leader_commit,
            round: *round,
        }
    }
}

impl OutgoingQueues {
    pub(crate) fn add(&mut self, peer: NodeId) -> mpsc::Receiver<Vec<Bytes>> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
        self.queues.insert(peer, PeerQueue { sender, batch: Vec::new() });
        receiver
    }

    pub(crate) fn remove(&mut self, peer: &NodeId) {
        self.queues.remove(peer);
    }

    /// Adds a message to the batch for a peer. Drops it if there is no queue for that peer.
    pub(crate) fn push(&mut self, to: &NodeId, message: &Message) {
        let Some(queue) = self.queues.get_mut(to) else { return };
        let append = match message {
            Message::AppendEntries(append) if !append.entries.is_empty() => append,
            _ => return queue.batch.push(encoded(message, 0)),
        };
        let key = AppendKey::of(append);
        if let Some((_, frame)) = self.appends.iter().find(|(known, _)| *known == key) {
            return queue.batch.push(frame.clone());
        }
        let frame = encoded(message, append.entries.iter().map(Entry::cost).sum());
        queue.batch.push(frame.clone());
        self.appends.push((key, frame));
    }

    /// Passes the batches to the connections. Returns whether there were any.
    pub(crate) fn flush(&mut self) -> bool {
        self.appends.clear();
        let mut has_messages = false;
        for queue in self.queues.values_mut().filter(|queue| !queue.batch.is_empty()) {
            // If the queue is full, drop the batch. The leader notices this with the next heartbeat.
            let _ = queue.sender.try_send(std::mem::take(&mut queue.batch));
            has_messages = true;
        }
        has_messages
    }
}

/// Returns the frame of a message whose entries have about so many bytes.
fn encoded(message: &Message, entry_bytes: usize) -> Bytes {
    let mut frame = Vec::with_capacity(FRAME_OVERHEAD + entry_bytes);
    frame::encode(message, &mut frame);
    frame.into()
}

#[cfg(test)]
mod tests {
    use raft_core::entry::Payload;

    use super::*;

    fn append([term, after, entries, commit, round]: [u64; 5]) -> Message {
        let entry = |n| Entry { index: LogIndex(after + n), term: Term(term), payload: Payload::Noop };
        Message::AppendEntries(AppendEntries {
            term: Term(term),
            prev_log_index: LogIndex(after),
            prev_log_term: Term(1),
            entries: (1..=entries).map(entry).collect(),
            leader_commit: LogIndex(commit),
            round: Round(round),
        })
    }

    #[test]
    fn only_equal_messages_share_a_frame() {
        let mut outgoing = OutgoingQueues::default();
        let peers = ["a", "b"].map(|name| NodeId::new(name).unwrap());
        let mut queues = peers.clone().map(|peer| outgoing.add(peer));
        let differing_in = |field| append(std::array::from_fn(|at| 1 + u64::from(at == field)));
        let messages: Vec<Message> = (0..=5).map(differing_in).collect();
        for peer in &peers {
            messages.iter().for_each(|message| outgoing.push(peer, message));
        }
        assert!(outgoing.flush());
        let [first, second] = queues.each_mut().map(|queue| queue.try_recv().unwrap());
        let decode = |frame: &Bytes| frame::decode(&mut frame.clone().into()).unwrap().unwrap();
        assert_eq!(first.iter().map(decode).collect::<Vec<_>>(), messages);
        assert!(first.iter().map(|frame| frame.as_ptr()).eq(second.iter().map(|frame| frame.as_ptr())));
        assert!(outgoing.appends.is_empty(), "nothing keeps the frames once they are sent");
    }
}
