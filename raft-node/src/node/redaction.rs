//! Removes the errors of objects from reports. They can contain any of an object's data, which a token with
//! prefixes may not read.

use raft_core::event_history::{HistoryEvent, Report};

use super::access::Caller;
use super::{AuthorizedNode, Explanation, Reason};
use crate::api::readiness::StatusReport;

/// The problems whose detail quotes an object's error or SQL, after the first colon.
const QUOTING_CODES: [&str; 5] =
    ["copies_differ", "object_failed", "slow_command", "snapshot_failed", "upgrade_failed"];
pub(crate) const REDACTED: &str = "the cause is shown only to tokens without prefixes";

/// Returns the detail of a problem without an object's error.
pub(super) fn without_object_error<'a>(code: &str, detail: &'a str) -> &'a str {
    detail.split_once(": ").filter(|_| QUOTING_CODES.contains(&code)).map_or(detail, |(subject, _)| subject)
}

/// Redacts a problem of any member, and a summary that may quote it.
pub(crate) fn redact_problem(code: &str, detail: &mut String, advice: &mut String, summary: &mut String) {
    // The advice for a divergence quotes the last command.
    if QUOTING_CODES.contains(&code) || code == "diverged" {
        let subject = without_object_error(code, detail).to_owned();
        *summary = summary.replace(detail.as_str(), &subject);
        *detail = subject;
        *advice = format!("Ask an operator: {REDACTED}.");
    }
}

/// Redacts the reasons why snapshots have failed.
pub(crate) fn redact_history(report: &mut Report) {
    for record in &mut report.events {
        if let HistoryEvent::Snapshot { reason: Some(reason), .. } = &mut record.event {
            REDACTED.clone_into(reason);
        }
    }
}

impl AuthorizedNode {
    /// Returns the node's status and readiness, with only what the caller may see.
    pub(crate) async fn status_report(&self) -> StatusReport {
        let mut report = self.node.status_report().await;
        self.redact_for_caller(&mut report.status.problems, &mut String::new());
        report
    }

    /// Returns the node's explanation, with only what the caller may see.
    pub(crate) async fn explain(&self) -> Explanation {
        self.redact_explanation(self.node.explain().await)
    }

    pub(super) fn redact_explanation(&self, mut explanation: Explanation) -> Explanation {
        self.redact_for_caller(&mut explanation.reasons, &mut explanation.summary);
        explanation
    }

    /// Whether the caller may see the errors of objects. Health checks are anonymous, whoever sends them.
    pub(crate) fn sees_object_errors(&self) -> bool {
        match self.caller {
            Caller::Nobody => !self.node.authenticator().needs_token(),
            Caller::Probe => false,
            Caller::Member | Caller::Owner(_) => self.sees_all_keys(),
        }
    }

    /// Redacts this node's problems and their summary, unless the caller may see them.
    fn redact_for_caller(&self, problems: &mut [Reason], summary: &mut String) {
        if !self.sees_object_errors() {
            problems
                .iter_mut()
                .for_each(|it| redact_problem(it.code, &mut it.detail, &mut it.advice, summary));
        }
    }
}
