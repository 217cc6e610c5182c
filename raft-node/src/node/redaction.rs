//! Removes the errors of objects from reports. They can contain any of an object's data, which a token with
//! prefixes may not read.

use raft_core::event_history::{HistoryEvent, Report};

use super::access::Caller;
use super::{AuthorizedNode, Explanation, Reason};
use crate::api::readiness::StatusReport;
use crate::client;

/// The problems whose advice is only for operators. That for a divergence quotes the last command.
const OBJECT_CODES: [&str; 6] =
    ["copies_differ", "diverged", "object_failed", "slow_command", "snapshot_failed", "upgrade_failed"];
pub(crate) const REDACTED: &str = "the cause is shown only to tokens without prefixes";

/// A report that can quote the errors of objects.
pub(crate) trait Redact {
    /// Removes them.
    fn redact(&mut self);
}

/// Implements [`Redact`] for a pair of types. This node's own reports and those that it reads from other
/// members have the same fields.
macro_rules! impl_redact {
    ($reason:ty, $explanation:ty) => {
        impl Redact for $reason {
            fn redact(&mut self) {
                let quoted_error = self.quoted_error.take();
                if quoted_error.is_some() || OBJECT_CODES.iter().any(|code| self.code == *code) {
                    self.detail.clone_from(&self.subject);
                    self.advice = format!("Ask an operator: {REDACTED}.");
                }
            }
        }

        impl Redact for $explanation {
            fn redact(&mut self) {
                if let Some(first) = self.reasons.first().filter(|first| first.quoted_error.is_some()) {
                    self.summary = match &self.headline {
                        Some(headline) => format!("{headline}: {}", first.subject),
                        None => first.subject.clone(),
                    };
                }
                self.reasons.iter_mut().for_each(Redact::redact);
            }
        }
    };
}

impl_redact!(Reason, Explanation);
impl_redact!(client::Reason, client::Explanation);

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
        if !self.sees_object_errors() {
            report.status.problems.iter_mut().for_each(Redact::redact);
        }
        report
    }

    /// Returns the node's explanation, with only what the caller may see.
    pub(crate) async fn explain(&self) -> Explanation {
        self.redact_explanation(self.node.explain().await)
    }

    pub(super) fn redact_explanation(&self, mut explanation: Explanation) -> Explanation {
        if !self.sees_object_errors() {
            explanation.redact();
        }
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
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_string, to_value};

    use super::*;
    use crate::api::explanation::Detail;

    #[test]
    fn redaction_does_not_depend_on_the_wording() {
        for headline in [Some("Trouble".to_owned()), None] {
            let detail = Detail::this_node("says: bank is halted").quoting("secret: 1");
            let reasons = vec![Reason::new("of_tomorrow", detail, "Look at the secret.")];
            let summary = "Trouble (secret: 1)".to_owned();
            let mut own = Explanation { ok: false, summary, headline, reasons };
            let mut members: client::Explanation = from_value(to_value(&own).unwrap()).unwrap();
            own.redact();
            members.redact();
            assert_eq!(to_value(&own).unwrap(), to_value(&members).unwrap());
            assert_eq!(own.reasons[0].detail, "This node says: bank is halted");
            assert!(own.summary.ends_with(&own.reasons[0].detail), "{}", own.summary);
            assert!(!to_string(&own).unwrap().contains("secret"), "{own:?}");
        }
    }

    #[test]
    fn the_reports_of_the_previous_release_are_redacted() {
        let subject = "This node has halted the object bank";
        let detail = format!("{subject}: KeyError: secret has a problem: secret");
        for start in ["a leads, but a has a problem: ", "a has no leader: ", ""] {
            let reasons = json!([
                {"code": "object_failed", "detail": detail, "node_id": "a", "advice": "secret"},
                {"code": "diverged", "detail": "This node has stopped working", "advice": "secret"},
            ]);
            let sent = json!({"summary": format!("{start}{detail}"), "reasons": reasons});
            let mut explanation: client::Explanation = from_value(sent).unwrap();
            let mut status: client::Status = from_value(json!({"problems": reasons})).unwrap();
            explanation.redact();
            status.problems.iter_mut().for_each(Redact::redact);
            assert_eq!(explanation.summary, format!("{start}{subject}"));
            assert_eq!(explanation.reasons[0].detail, subject);
            assert_eq!(status.problems, explanation.reasons);
            assert!(!to_string(&explanation).unwrap().contains("secret"), "{explanation:?}");
        }
    }
}
