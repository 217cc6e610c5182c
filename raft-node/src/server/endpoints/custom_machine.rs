//! Endpoints for the custom state machines. A request in JSON gets a response in JSON, and a request in bytes
//! gets the object's bytes.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::HeaderValue;
use raft_common::api::protocol::RAFT_REVISION;
use raft_common::api::rows::push_number;
use raft_common::api::value::{BytesAs, push_json};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::dispatch::RequestContext;
use super::json_request::document;
use super::store::write_options;
use crate::api::error::RequestError;
use crate::node::{Applied, Value};
use crate::server::http::input::MediaType;
use crate::server::http::json::any_value;
use crate::server::http::problem::Problem;
use crate::server::http::response::{self, Body, Response};

/// `POST /api/propose`.
pub(super) async fn propose(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let query = call.query()?;
    let options = write_options(call, &query)?;
    check_size(call, query.on.as_deref())?;
    let (command, media, _reservation) = call.body().await?;
    let command = checked(command, media)?;
    let applied = call.node.propose_command(query.on.as_deref(), command, options).await;
    let Applied { answer, revision } = applied.map_err(|error| problem(call, query.on.as_deref(), error))?;
    let mut response = respond(call, answer, media, Some(revision.0))?;
    response.headers_mut().insert(RAFT_REVISION, HeaderValue::from(revision.0));
    Ok(response)
}

/// `POST /api/query`.
pub(super) async fn query(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let query = call.query()?;
    check_size(call, query.on.as_deref())?;
    let (request, media, _reservation) = call.body().await?;
    let request = checked(request, media)?;
    let response = call.node.run_query(query.on.as_deref(), request, query.read_options()).await;
    let response = response.map_err(|error| problem(call, query.on.as_deref(), error))?;
    if let Some(refusal) = refusal(&response, media) {
        return Err(Problem::bad_request(refusal));
    }
    respond(call, response, media, None)
}

/// The end of a wait for a change.
#[derive(Serialize, ToSchema)]
pub(super) struct ObjectRevision {
    /// The `after` of the next request, on any node. If it equals this request's, nothing has changed.
    revision: u64,
}

/// `GET /api/changes`.
pub(super) async fn changes(call: &RequestContext<'_>) -> Result<Response, Problem> {
    let query = call.query()?;
    let on = query.on.as_deref();
    let wait = Duration::from_millis(query.wait_ms.into());
    let revision = call.node.object_changes(on, query.since, wait, query.timeout).await;
    let revision = revision.map_err(|error| problem(call, on, error))?;
    Ok(response::json(Body::from(document(&ObjectRevision { revision: revision.0 })?)))
}

/// Tells the client of a halted object whether to wait for this node.
fn problem(call: &RequestContext<'_>, on: Option<&str>, error: RequestError) -> Problem {
    match call.node.handle().halted_object_reason(on, error.classify().code) {
        Some(reason) => Problem::from(error).with_reason(reason),
        None => error.into(),
    }
}

/// Refuses a request if connections get scarce, and its object has more than its share. The callers of an
/// object that hangs would take them all.
fn check_size(call: &RequestContext<'_>, on: Option<&str>) -> Result<(), Problem> {
    let Ok(object) = call.node.handle().object(on) else { return Ok(()) };
    let connections = &call.api.connections;
    let share = connections.limit() / (call.node.handle().objects().iter().count() + 1);
    if object.requests() >= share.max(1) && connections.open() > connections.limit() / 2 {
        call.node.handle().node_metrics().overloaded.add_one();
        return Err(RequestError::Overloaded.into());
    }
    Ok(())
}

/// The response of a state machine in Python that has raised an exception.
#[derive(Deserialize)]
struct PythonError<'a> {
    #[serde(borrow, rename = "$error")]
    error: Exception<'a>,
}

#[derive(Deserialize)]
struct Exception<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    args: Vec<serde_json::Value>,
}

/// Returns why a state machine in Python refuses a query.
///
/// Clients in Python ask in bytes, and raise the exceptions that the state machine declares themselves.
fn refusal(response: &Bytes, media: MediaType) -> Option<String> {
    if !response.starts_with(b"{\"$error\":") {
        return None;
    }
    let Exception { kind, args } = serde_json::from_slice::<PythonError<'_>>(response).ok()?.error;
    let is_plain = kind == "BadRequestError";
    if media == MediaType::OctetStream && !is_plain {
        return None;
    }
    let args = args.iter().map(|arg| arg.as_str().map_or_else(|| arg.to_string(), ToOwned::to_owned));
    let text = args.collect::<Vec<_>>().join(", ");
    Some(if is_plain { text } else { format!("{kind}: {text}") })
}

/// Checks that a JSON body is one JSON value, and removes the space around it.
fn checked(body: Bytes, media: MediaType) -> Result<Bytes, Problem> {
    if media == MediaType::OctetStream {
        return Ok(body);
    }
    Ok(body.slice_ref(any_value(&body)?.get().as_bytes()))
}

fn respond(
    call: &RequestContext<'_>,
    response: Bytes,
    media: MediaType,
    revision: Option<u64>,
) -> Result<Response, Problem> {
    let body =
        if media == MediaType::Json { Body::from(render(response, revision)) } else { Body::from(response) };
    Ok(response::ok(media.name(), call.budgeted(body)?))
}

/// Renders a response as JSON. If the state machine answered something else, it appears as bytes.
fn render(response: Bytes, revision: Option<u64>) -> Vec<u8> {
    let is_json = serde_json::from_slice::<&RawValue>(&response).is_ok();
    let value = if is_json { Value::Json(response) } else { Value::Bytes(response) };
    let mut out = Vec::with_capacity(value.len() + 48);
    out.extend_from_slice(b"{\"answer\":");
    push_json(&mut out, &value, BytesAs::Base64);
    if let Some(revision) = revision {
        out.extend_from_slice(b",\"revision\":");
        push_number(&mut out, revision);
    }
    out.push(b'}');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_json_or_bytes() {
        let text = |response: &'static [u8], revision| {
            String::from_utf8(render(Bytes::from_static(response), revision)).unwrap()
        };
        assert_eq!(text(br#"{"Ok":5}"#, Some(7)), r#"{"answer":{"Ok":5},"revision":7}"#);
        assert_eq!(text(b"", None), r#"{"answer":{"$base64":""}}"#);
        assert_eq!(text(&[255], None), r#"{"answer":{"$base64":"/w=="}}"#);
    }

    #[test]
    fn a_refused_query_has_a_reason() {
        let of = |response: &'static str, media| refusal(&Bytes::from_static(response.as_bytes()), media);
        let plain = r#"{"$error":{"type":"BadRequestError","args":["who is bob?"]}}"#;
        let own = r#"{"$error":{"type":"Unknown","args":["bob",7],"attributes":{"x":1}}}"#;
        for media in [MediaType::Json, MediaType::OctetStream] {
            assert_eq!(of(plain, media).unwrap(), "who is bob?");
            assert_eq!(of(r#"{"error":{"type":"A","args":[]}}"#, media), None);
        }
        assert_eq!(of(own, MediaType::Json).unwrap(), "Unknown: bob, 7");
        assert_eq!(of(own, MediaType::OctetStream), None, "a client in Python raises it");
    }

    #[test]
    fn a_json_body_is_one_value() {
        assert_eq!(checked(Bytes::from_static(b" [1] \n"), MediaType::Json).unwrap(), "[1]");
        assert!(checked(Bytes::from_static(b"[1"), MediaType::Json).is_err());
        assert_eq!(checked(Bytes::from_static(b"[1"), MediaType::OctetStream).unwrap(), "[1");
    }
}
