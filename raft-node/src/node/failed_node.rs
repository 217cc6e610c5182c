//! What a node does after its replica has panicked.

use std::any::Any;

use raft_core::replica::{Refused, Replica, Reply};
use tokio::sync::mpsc;

use super::inbox::ReportRequest;
use super::log_reading::{beginning, entries};
use super::{Input, Node, NodeReply, RequestError};
use crate::disk::Disk;
use crate::disk::recorder::Recorder;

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
            | Input::Get { respond, .. }
            | Input::Administer { respond, .. } => respond.send(refusal()),
            Input::Report(ReportRequest::Beginning(respond)) => {
                let _ = respond.send(beginning(&self.replica));
            }
            Input::Report(ReportRequest::Entries { first, last, respond }) => {
                let _ = respond.send(entries(&self.replica, first, last));
            }
            // Dropping `respond` tells the others that the node has failed.
            _ => {}
        }
    }
}
