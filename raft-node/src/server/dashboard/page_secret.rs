//! The secret in the URL of a server on loopback. Every user of the host can reach such a port, but only the
//! one who has started the server sees the URL.

use std::io;

use hyper::http::request::Parts;
use raft_common::session::random_name;
use subtle::ConstantTimeEq as _;

use crate::api::error::StartError;
use crate::client::Token;
use crate::node::access::Credentials;

/// A page reads it from its URL's fragment, and sends it as its token.
#[derive(Debug)]
pub(crate) struct PageSecret {
    secret: Token,
    /// Tokens that are accepted in its place.
    alternatives: Vec<Token>,
}

impl PageSecret {
    /// # Errors
    /// When the operating system has no random numbers.
    pub(super) fn new(alternatives: Vec<Token>) -> Result<PageSecret, StartError> {
        let failed = |reason: String| StartError::System(io::Error::other(reason));
        let text = random_name().map_err(|error| failed(error.to_string()))?;
        let secret = text.parse::<Token>().map_err(|error| failed(error.to_string()))?;
        Ok(PageSecret { secret, alternatives })
    }

    /// Returns the URL of the page. It does not name `localhost`, because another user could listen on that
    /// name's IPv6 address, and read the secret.
    pub(super) fn url(&self, port: u16) -> String {
        format!("http://127.0.0.1:{port}/#secret={}", self.secret.text())
    }

    /// Whether a request has the secret, or one of its alternatives.
    pub(crate) fn admits(&self, request: &Parts) -> bool {
        let Some(given) = Credentials::of(request).token() else { return false };
        let mut accepted = self.alternatives.iter().chain([&self.secret]);
        accepted.any(|token| token.text().as_bytes().ct_eq(given.as_bytes()).into())
    }
}
