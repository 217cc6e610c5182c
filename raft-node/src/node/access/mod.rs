//! Access control.
//!
//! Clients present an access token. The tokens are part of the replicated state (`raft_core::access`). The
//! root token is in a file that all nodes of a cluster have. It allows everything, including the creation of
//! other tokens. Nodes without certificates also use that file to authenticate each other (`node_tokens`).
//!
//! `authenticator` identifies the caller. `authorization` checks the caller's permissions.

mod authenticator;
mod authorization;
mod node_tokens;

pub(crate) use authenticator::{Authentication, Authenticator, Credentials};
pub(crate) use authorization::{Caller, TokenOwner, name_of};
pub(crate) use node_tokens::NodeTokens;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use raft_client::FailureReason;
use raft_common::api::protocol::previous_release::{NO_TOKEN, UNKNOWN_COMMON_NAME};
use raft_common::system::secrets::TOKEN_BYTES;
use raft_core::access::TokenRole;
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;

use crate::api::error::RequestError;

/// What a caller needs. By default, only operators may use an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RequiredAccess {
    /// Nothing: load balancers and browsers have no token yet.
    Nothing,
    /// A proof that the caller is a member. The handler asks for it, because it knows which member.
    Member,
    /// A token with this role, if callers need one. The node itself checks the keys.
    Token(TokenRole),
    /// A token with the role `backup` for all keys, if callers need one.
    Backup,
    /// A token with the role `admin` for all keys, if callers need one.
    #[default]
    Operator,
}

/// Returns the error for a request that lacks a required token.
pub(crate) fn no_token() -> RequestError {
    let reason = format!("{NO_TOKEN}: send it as Authorization: Bearer TOKEN");
    RequestError::Unauthorized { reason, cause: Some(FailureReason::NoToken) }
}

/// Returns the error for a token that the cluster does not have.
pub(crate) fn unknown_token() -> RequestError {
    let reason = "the access token is not valid: it was revoked, or belongs to another cluster";
    RequestError::Unauthorized { reason: reason.to_owned(), cause: None }
}

/// Returns the error for a certificate whose common name is not that of a token.
pub(crate) fn unknown_common_name(name: &str) -> RequestError {
    let reason = format!(
        "{UNKNOWN_COMMON_NAME} {name:?}, the common name of the client certificate: create one with \
         raft-server client tokens add, or send another token"
    );
    RequestError::Unauthorized { reason, cause: Some(FailureReason::UnknownCommonName) }
}

/// Returns the hash of a token's text, as the replicated state has it.
fn hash(token: &str) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, token.as_bytes()).as_ref());
    hash
}

/// Compares two hashes in constant time, to prevent timing attacks.
fn constant_time_eq(one: &[u8; 32], other: &[u8; 32]) -> bool {
    one.ct_eq(other).into()
}

/// Creates the text of a new token. It begins with the token's name, so that people can tell them apart.
pub(crate) fn create(name: &str) -> Result<(String, [u8; 32]), getrandom::Error> {
    let mut secret = [0; TOKEN_BYTES];
    getrandom::fill(&mut secret)?;
    let token = format!("{name}.{}", URL_SAFE_NO_PAD.encode(secret));
    let hash = hash(&token);
    Ok((token, hash))
}
