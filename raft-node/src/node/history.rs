//! The node's event history, for operators.

use raft_common::system::unix_micros;
use raft_core::event_history::Report;

use super::inbox::ReportRequest;
use super::redaction::redact_history;
use super::{AuthorizedNode, Node};
use crate::api::error::RequestError;

/// JavaScript's numbers hold 53 bits.
const RUN_BITS: u32 = 53;

impl AuthorizedNode {
    /// As [`Node::history`], with only what the caller may see.
    pub(crate) async fn history(&self, since: u64) -> Result<Report, RequestError> {
        let with_text = self.sees_all_keys();
        let response =
            self.node.request_report(|respond| ReportRequest::History { since, with_text, respond });
        let Some(mut report) = Box::pin(self.node.unless_hung(response)).await else {
            let stuck = || {
                let explanation = self.redact_explanation(self.node.explain_unresponsive(None));
                RequestError::Failed { reason: explanation.summary }
            };
            return Err(if self.node.is_terminated() { self.node.termination_error() } else { stuck() });
        };
        if !self.sees_object_errors() {
            redact_history(&mut report);
        }
        let origin_us = unix_micros().saturating_sub(self.node.now().as_micros());
        Ok(Report { run: self.node.shared.process >> (u64::BITS - RUN_BITS), origin_us, ..report })
    }
}

impl Node {
    /// Returns what this node remembers since its start: elections and other rare events, the rates of the
    /// last hour, and the end of its log. Only events and samples with a `seq` above `since` are included.
    /// It needs no leader.
    ///
    /// # Errors
    /// `Failed` if the event loop has panicked or waits for an object that hangs; `ShuttingDown`.
    pub async fn history(&self, since: u64) -> Result<Report, RequestError> {
        self.as_root().history(since).await
    }
}
