//! Endpoints for access tokens.

use std::borrow::Cow;

use raft_core::access::TokenRole;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::json_request::{JsonRequest, JsonResult, document, in_path};
use super::openapi::schemas;
use crate::api::error::RequestError;
use crate::node;
use crate::node::access::name_of;

/// The token to create.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewToken {
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9_.-]+$")]
    name: String,
    #[schema(value_type = schemas::TokenRole)]
    role: String,
    /// The owner may only use keys that begin with one of these. Empty or missing for all keys.
    #[serde(default)]
    prefixes: Vec<String>,
}

/// The token that was created.
#[derive(Serialize, ToSchema)]
pub(super) struct CreatedToken {
    name: String,
    /// What its owner sends as `Authorization: Bearer TOKEN`.
    token: String,
    #[schema(value_type = schemas::TokenRole)]
    role: String,
    prefixes: Vec<String>,
    /// The log index at which it was created.
    revision: u64,
}

/// An access token.
#[derive(Serialize, ToSchema)]
struct KnownToken<'a> {
    name: &'a str,
    #[schema(value_type = schemas::TokenRole)]
    role: &'a str,
    prefixes: Vec<Cow<'a, str>>,
    revision: u64,
}

/// All access tokens.
#[derive(Serialize, ToSchema)]
pub(super) struct Tokens<'a> {
    /// Whether callers need a token.
    required: bool,
    tokens: Vec<KnownToken<'a>>,
}

/// The token has no effect any more.
#[derive(Serialize, ToSchema)]
pub(super) struct RevokedToken {
    /// Whether there was one of this name.
    revoked: bool,
    /// The log index from which on it has no effect.
    revision: u64,
}

/// `GET /api/tokens`.
pub(super) async fn tokens(request: JsonRequest<'_>) -> JsonResult {
    let tokens = request.node.tokens().await?;
    let managed = tokens.iter().filter(|(_, _, token)| request.node.caller().manages(token));
    let known = managed.map(|(name, id, token)| KnownToken {
        name,
        role: name_of(token.role),
        prefixes: token.prefixes.iter().map(|prefix| String::from_utf8_lossy(prefix)).collect(),
        revision: id.0.0,
    });
    let required = request.node.handle().authenticator().needs_token();
    document(&Tokens { required, tokens: known.collect() })
}

/// `POST /api/tokens`.
pub(super) async fn add(request: JsonRequest<'_>) -> JsonResult {
    let NewToken { name, role, prefixes } = request.parse()?;
    let token = node::NewToken { name: name.clone(), role: role_named(&role)?, prefixes: prefixes.clone() };
    let created = request.node.add_token(token, request.write_options()).await?;
    document(&CreatedToken { name, token: created.text, role, prefixes, revision: created.revision.0 })
}

fn role_named(name: &str) -> Result<TokenRole, RequestError> {
    let known = [TokenRole::Read, TokenRole::Write, TokenRole::Admin, TokenRole::Backup];
    let unknown = || format!(r#"field `role`: {name:?} is not "read", "write", "admin" or "backup""#);
    known.into_iter().find(|known| name_of(*known) == name).ok_or_else(|| RequestError::Invalid(unknown()))
}

/// `DELETE /api/tokens/{name}`.
pub(super) async fn revoke(request: JsonRequest<'_>) -> JsonResult {
    let name = in_path("name", request.named)?.into_owned();
    let (revoked, revision) = request.node.revoke_token(name, request.write_options()).await?;
    document(&RevokedToken { revoked, revision: revision.0 })
}
