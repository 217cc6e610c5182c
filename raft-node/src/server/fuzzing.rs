//! Gives fuzzers access to the code that parses input. Only a feature for fuzzing enables it. It is not part
//! of the public API.

use std::borrow::Cow;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raft_common::api::protocol::percent::{self, Plus};
use raft_common::api::value::{self, BytesAs};
use raft_core::entry::{ClientId, SessionStep};
use raft_core::kv::{Key, Value};
use raft_core::message::{AppendEntries, Message, RequestVote};
use raft_core::replica::Consistency;
use raft_core::types::{Incarnation, NodeId};

use crate::node::transport;
use crate::server::endpoints::router::{self, RouteMatch};
use crate::server::endpoints::{accept_peer, raft_rpc};
use crate::server::http::cors::OriginPolicy;
use crate::server::http::input::{self, MediaType};
use crate::server::http::problem::Problem;
use crate::server::http::query::{Param, Query};
use crate::settings::config::Config;

pub use hyper::{HeaderMap, Method, Request, header};

/// An error as a client gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The HTTP status.
    pub status: u16,
    /// The stable code.
    pub code: &'static str,
    /// The whole document, JSON.
    pub document: Vec<u8>,
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Refusal {
        let response = problem.response();
        Refusal {
            status: response.status().as_u16(),
            code: problem.code.as_str(),
            document: problem.document(),
        }
    }
}

/// Encodes a message for a connection between nodes.
#[must_use]
pub fn frame(message: &Message) -> Vec<u8> {
    let mut out = Vec::new();
    transport::frame::encode(message, &mut out);
    out
}

/// Removes the next message from received bytes.
///
/// # Errors
/// When the bytes are not valid messages.
pub fn next_message(received: &mut BytesMut) -> Result<Option<Message>, String> {
    transport::frame::decode(received).map_err(|error| error.to_string())
}

/// Checks the headers of a request that opens a connection between nodes.
///
/// # Errors
/// 400 and 403.
pub fn handshake(headers: &HeaderMap, config: &Config) -> Result<(NodeId, Incarnation), Refusal> {
    Ok(accept_peer::check(headers, config)?)
}

/// Reads the body of `POST /api/set`.
///
/// # Errors
/// 400 and 413.
pub fn set_body(body: &Bytes, max_value: usize) -> Result<(Key, Value), Refusal> {
    Ok(input::parse_set(body, max_value)?)
}

/// Reads the body of `POST /api/delete`.
///
/// # Errors
/// 400 and 413.
pub fn delete_body(body: &Bytes) -> Result<Key, Refusal> {
    Ok(input::parse_delete(body)?)
}

/// Reads the body of `POST /api/session`.
///
/// # Errors
/// 400.
pub fn session_body(body: &Bytes) -> Result<ClientId, Refusal> {
    Ok(input::parse_session(body)?)
}

/// Reads the body of `PUT /api/raw/{key}`, JSON or bytes.
///
/// # Errors
/// 400 and 413.
pub fn raw_body(body: &Bytes, json: bool, max_value: usize) -> Result<Value, Refusal> {
    let media = if json { MediaType::Json } else { MediaType::OctetStream };
    Ok(input::parse_raw(body.clone(), media, max_value)?)
}

/// Reads the body of `POST /api/vote`.
///
/// # Errors
/// 400.
pub fn vote_body(body: &Bytes) -> Result<(NodeId, RequestVote), Refusal> {
    Ok(raft_rpc::parse_vote(body)?)
}

/// Reads the body of `POST /api/append_entries`.
///
/// # Errors
/// 400 and 413.
pub fn append_body(body: &Bytes, max_value: usize) -> Result<(NodeId, AppendEntries), Refusal> {
    Ok(raft_rpc::parse_append(body, max_value)?)
}

/// Decodes a part of a path or query.
///
/// # Errors
/// A message.
pub fn percent_decode(text: &str, in_query: bool) -> Result<Cow<'_, str>, String> {
    let plus = if in_query { Plus::Space } else { Plus::Literal };
    percent::decode(text, plus).map_err(|error| error.to_string())
}

/// Encodes a part of a path or query.
#[must_use]
pub fn percent_encode(text: &str) -> String {
    percent::encoded(text)
}

/// The parameters of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// `key`.
    pub key: Option<String>,
    /// `consistency=stale`.
    pub stale: bool,
    /// `timeout_ms`.
    pub timeout: Option<Duration>,
    /// `prefix`.
    pub prefix: String,
    /// `limit`.
    pub limit: u32,
    /// `after`.
    pub after: Option<String>,
    /// `values`.
    pub values: bool,
    /// `bytes=base64`.
    pub base64: bool,
}

/// Parses a query that may contain all parameters.
///
/// # Errors
/// 400.
pub fn query(text: Option<&str>) -> Result<Asked, Refusal> {
    const ALL: [Param; 9] = [
        Param::Key,
        Param::Consistency,
        Param::TimeoutMs,
        Param::Prefix,
        Param::Limit,
        Param::After,
        Param::Values,
        Param::BytesAs,
        Param::Force,
    ];
    let Query { key, consistency, timeout, prefix, limit, after, keys_only, bytes_as, .. } =
        Query::parse(text, &ALL)?;
    let stale = consistency == Consistency::Stale;
    let base64 = bytes_as == BytesAs::Base64;
    let limit = limit.unwrap_or(u32::MAX);
    Ok(Asked { key, stale, timeout, prefix, limit, after, values: !keys_only, base64 })
}

/// The results of parsing a request's headers.
#[derive(Debug)]
pub struct Head {
    /// Whether the request is a browser's preflight request, and was allowed.
    pub is_preflight: bool,
    /// The route's position, and the key if the path contains one.
    pub route: Result<(usize, Option<Key>), Refusal>,
    /// Whether the host name is accepted.
    pub name: Result<(), Refusal>,
    /// The query.
    pub query: Result<Asked, Refusal>,
    /// The headers that prevent a retried write from being applied twice.
    pub session: Result<Option<SessionStep>, Refusal>,
    /// Whether the body is JSON. Otherwise it is bytes.
    pub is_json: Result<bool, Refusal>,
}

/// Parses the headers of a request as the server does.
#[must_use]
pub fn head(request: Request<()>, config: &Config) -> Head {
    let origins = OriginPolicy::of_node(config);
    let (parts, ()) = request.into_parts();
    Head {
        is_preflight: origins.preflight(&parts, |method| router::pages(method, parts.uri.path())).is_some(),
        route: route(&parts.method, parts.uri.path()).map_err(Refusal::from),
        name: origins.check_request_host(&parts).map_err(Refusal::from),
        query: query(parts.uri.query()),
        session: input::session_step(&parts.headers).map_err(Refusal::from),
        is_json: input::media(
            &parts.headers,
            [MediaType::Json.name(), MediaType::OctetStream.name()].into_iter(),
        )
        .map(|media| media == MediaType::Json)
        .map_err(Refusal::from),
    }
}

fn route(method: &Method, path: &str) -> Result<(usize, Option<Key>), Problem> {
    let RouteMatch { route, named: key } = router::find(method, path)?;
    // Handlers cut the path in the same way.
    let key = &path[path.len() - key.len()..];
    if key.is_empty() {
        return Ok((route.position, None));
    }
    let text =
        percent::decode(key, Plus::Literal).map_err(|error| Problem::bad_request(error.to_string()))?;
    Ok((route.position, Some(input::key(&text)?)))
}

/// Encodes a value as in a JSON document.
#[must_use]
pub fn json_of(value: &Value, base64: bool) -> String {
    value::to_json(value, if base64 { BytesAs::Base64 } else { BytesAs::Text })
}
