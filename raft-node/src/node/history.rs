//! The node's event history, for operators.

use raft_common::system::unix_micros;
use raft_core::event_history::Report;

use super::Node;
use super::inbox::ReportRequest;
use super::redaction::redact_history;
use crate::api::error::RequestError;

/// JavaScript's numbers hold 53 bits.
const RUN_BITS: u32 = 53;

impl Node {
    /// Returns what this node remembers since its start: elections and other rare events, the rates of the
    /// last hour, and the end of its log. Only events and samples with a `seq` above `since` are included.
    /// It needs no leader.
    ///
    /// # Errors
    /// `Failed` if the event loop has panicked or waits for an object that hangs; `ShuttingDown`.
    pub async fn history(&self, since: u64) -> Result<Report, RequestError> {
        let with_text = self.sees_all_keys();
        let response = self.request_report(|respond| ReportRequest::History { since, with_text, respond });
        let Some(mut report) = Box::pin(self.unless_hung(response)).await else {
            let stuck = || RequestError::Failed { reason: self.explain_unresponsive(None).summary };
            return Err(if self.is_terminated() { self.termination_error() } else { stuck() });
        };
        if !self.sees_object_errors() {
            redact_history(&mut report);
        }
        let origin_us = unix_micros().saturating_sub(self.now().as_micros());
        Ok(Report { run: self.shared.process >> (u64::BITS - RUN_BITS), origin_us, ..report })
    }

    /// Whether the caller may read all keys.
    pub(crate) fn sees_all_keys(&self) -> bool {
        self.caller.check_all_keys().is_ok()
    }
}
