//! The messages that 0.13.0 sends or reads in the place of fields. No other code matches our own text.
//!
//! This release sends a field for each of them, and prefers it. The next one can delete this file, and then
//! reword these messages. Do not extend it.

use super::FailureReason;

// Clients and nodes of 0.13.0 recognize errors by these beginnings.

/// For [`FailureReason::KeyNotSet`].
pub const KEY_NOT_SET: &str = "the key is not set";
/// For [`FailureReason::FutureRevision`].
pub const FUTURE_REVISION: &str = "there is no revision";
/// For [`FailureReason::NoToken`].
pub const NO_TOKEN: &str = "this cluster requires an access token";
/// For [`FailureReason::UnknownCommonName`].
pub const UNKNOWN_COMMON_NAME: &str = "no access token is named";
/// For [`FailureReason::TlsRequired`].
pub const TLS_REQUIRED: &str = "this node speaks TLS only: use https://";
/// For [`FailureReason::StartedAsSingle`].
pub const PROMOTION_HELD: &str = "the member is a learner for now";
/// For the advice of a problem with `is_refused`.
pub const PEER_REFUSES: &str = "A server responds there";

/// Returns the reason of a problem document that has none.
#[must_use]
pub fn reason_of(code: &str, detail: &str) -> Option<FailureReason> {
    let known = [
        ("not_found", KEY_NOT_SET, FailureReason::KeyNotSet),
        ("bad_request", FUTURE_REVISION, FailureReason::FutureRevision),
        ("bad_request", TLS_REQUIRED, FailureReason::TlsRequired),
        ("unauthorized", NO_TOKEN, FailureReason::NoToken),
        ("unauthorized", UNKNOWN_COMMON_NAME, FailureReason::UnknownCommonName),
    ];
    let found = known.into_iter().find(|(own_code, start, _)| *own_code == code && detail.starts_with(start));
    found.map(|(.., reason)| reason)
}

/// Splits the detail of a problem of `GET /api/why` into its `subject` and its `quoted_error`. A dashboard of
/// 0.13.0 redacts this release's problems in the same way.
#[must_use]
pub fn split_detail<'a>(code: &str, detail: &'a str) -> (&'a str, Option<&'a str>) {
    let quotes = ["copies_differ", "object_failed", "slow_command", "snapshot_failed", "upgrade_failed"];
    match detail.split_once(": ") {
        Some((subject, error)) if quotes.contains(&code) => (subject, Some(error)),
        _ => (detail, None),
    }
}

/// Returns the `predicate` of a problem.
#[must_use]
pub fn predicate_of(subject: &str) -> Option<&str> {
    subject.strip_prefix("This node")
}

/// Returns `is_refused` of a problem.
#[must_use]
pub fn is_refused(advice: &str) -> bool {
    advice.starts_with(PEER_REFUSES)
}

/// Returns the `headline` of an explanation that has problems.
#[must_use]
pub fn headline_of(summary: &str) -> Option<&str> {
    let (start, _) = summary.split_once(": ")?;
    (start.ends_with(" has no leader") || start.ends_with(" a problem")).then_some(start)
}

#[cfg(test)]
mod tests {
    use super::FailureReason::{FutureRevision, KeyNotSet, NoToken, TlsRequired, UnknownCommonName};
    use super::*;

    #[test]
    fn the_messages_of_released_nodes_are_classified() {
        for (code, message, reason) in [
            ("not_found", "the key is not set", Some(KeyNotSet)),
            ("bad_request", "there is no revision 9 yet: the log has reached 3", Some(FutureRevision)),
            ("unauthorized", "this cluster requires an access token: send it", Some(NoToken)),
            ("unauthorized", "no access token is named \"app\", the common name", Some(UnknownCommonName)),
            ("bad_request", "this node speaks TLS only: use https://", Some(TlsRequired)),
            ("forbidden", "the token may not read \"there is no revision\"", None),
            ("bad_request", "the key is not set, says an object", None),
        ] {
            assert_eq!(reason_of(code, message), reason, "{message}");
        }
    }
}
