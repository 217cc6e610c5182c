//! The adapter for errors that released nodes and released error types distinguish only by their message.
//!
//! Do not extend it: give a new cause a `reason` in its problem document.

use std::fmt;

/// A cause that is identified by how its message begins. `Display` writes that beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCause {
    /// A raw read found no such key.
    KeyNotSet,
    /// A watch was to begin beyond the log.
    FutureRevision,
    /// The request lacks a required token.
    NoToken,
    /// No token has the common name of the client's certificate.
    UnknownCommonName,
    /// A node that requires TLS got a plaintext request.
    TlsRequired,
    /// A learner gets its vote only after the only voter has restarted with other settings.
    PromotionHeld,
}

impl ErrorCause {
    /// Returns the cause that a message or a problem's `detail` stands for.
    pub fn of(message: &str) -> Option<ErrorCause> {
        use ErrorCause::{FutureRevision, KeyNotSet, NoToken, PromotionHeld, TlsRequired, UnknownCommonName};
        [KeyNotSet, FutureRevision, NoToken, UnknownCommonName, TlsRequired, PromotionHeld]
            .into_iter()
            .find(|cause| message.starts_with(cause.text()))
    }

    /// Released clients match these texts, so they must not change.
    pub fn text(self) -> &'static str {
        match self {
            ErrorCause::KeyNotSet => "the key is not set",
            ErrorCause::FutureRevision => "there is no revision",
            ErrorCause::NoToken => "this cluster requires an access token",
            ErrorCause::UnknownCommonName => "no access token is named",
            ErrorCause::TlsRequired => "this node speaks TLS only: use https://",
            ErrorCause::PromotionHeld => "the member is a learner for now",
        }
    }
}

impl fmt::Display for ErrorCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_released_nodes_are_classified() {
        for (message, cause) in [
            ("the key is not set", Some(ErrorCause::KeyNotSet)),
            ("there is no revision 9 yet: the log has reached 3", Some(ErrorCause::FutureRevision)),
            ("no access token is named \"app\", the common name", Some(ErrorCause::UnknownCommonName)),
            ("this node speaks TLS only: use https://", Some(ErrorCause::TlsRequired)),
            ("the token may not read \"there is no revision\"", None),
        ] {
            assert_eq!(ErrorCause::of(message), cause, "{message}");
        }
    }
}
