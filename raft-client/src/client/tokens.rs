//! The client's calls for access tokens. They need a token with the role `admin`.

use std::fmt;

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Client, ClientError, encoded};

/// A token to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NewToken {
    /// The name under which it is listed and revoked: 1 to 64 characters of `A-Za-z0-9_.-`.
    pub name: String,
    /// `read`, `write` or `admin`.
    pub role: String,
    /// The key prefixes that it is restricted to; none for all keys.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<String>,
}

/// A token that was created. `Debug` does not show its secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CreatedToken {
    /// Its name.
    pub name: String,
    /// The token itself. The cluster returns it only once.
    pub token: String,
    /// Its role.
    pub role: String,
    /// The key prefixes that it is restricted to; none for all keys.
    pub prefixes: Vec<String>,
    /// The log index at which it was created.
    pub revision: u64,
}

/// The tokens of a cluster: `GET /api/tokens`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tokens {
    /// Whether nodes refuse requests without a token.
    pub required: bool,
    /// All tokens, without their secrets.
    pub tokens: Vec<KnownToken>,
}

/// A token that exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownToken {
    /// Its name.
    pub name: String,
    /// `read`, `write` or `admin`.
    pub role: String,
    /// The key prefixes that it is restricted to; none for all keys.
    pub prefixes: Vec<String>,
    /// The log index at which it was created.
    pub revision: u64,
}

/// The result of revoking a token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevokedToken {
    /// Whether there was such a token.
    pub revoked: bool,
    /// The log index of the change.
    pub revision: u64,
}

impl fmt::Debug for CreatedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CreatedToken { name, token: _, role, prefixes, revision } = self;
        f.debug_struct("CreatedToken")
            .field("name", name)
            .field("role", role)
            .field("prefixes", prefixes)
            .field("revision", revision)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a token. The client does not retry a request that may have arrived, because only the first
    /// response has the secret. After a `Timeout`, revoke the token and create it again.
    ///
    /// # Errors
    /// See [`ClientError`]; `Problem` with `conflict` if the name is taken.
    pub async fn add_token(&self, token: &NewToken) -> Result<CreatedToken, ClientError> {
        self.send_admin(Method::POST, "/api/tokens", json!(token)).await
    }

    /// Returns all tokens, without their secrets.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn tokens(&self) -> Result<Tokens, ClientError> {
        self.report("/api/tokens").await
    }

    /// Revokes a token: the nodes refuse it from now on.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn revoke_token(&self, name: &str) -> Result<RevokedToken, ClientError> {
        self.send_admin(Method::DELETE, &format!("/api/tokens/{}", encoded(name)), json!({})).await
    }
}
