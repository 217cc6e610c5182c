//! Serves etcd's calls as JSON, as its gateway does.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use raft_etcd::{CLUSTER_VERSION, Code, Error, VERSION};

use super::call::Metadata;
use super::codec::{Format, RequestMessage, Requests, Responses, RunningStream};
use super::errors::from_problem;
use super::methods::{MethodKind, ResolvedMethod};
use super::service::Service;
use crate::server::http::body::{self, RequestBody};
use crate::server::http::cors::CorsAccess;
use crate::server::http::problem::{self, Problem};
use crate::server::http::response::{self, LazyStream, Response, StreamSource};
use crate::server::http::timeouts::ConnectionState;
use crate::server::memory_budget::Reservation;

/// The pages that may use the gateway.
pub(super) const PAGES: CorsAccess = CorsAccess::Allowed;

/// Finds the method of a path.
pub(super) fn find(path: &str) -> ResolvedMethod {
    // Clients of etcd 3.3 have other paths for the same calls.
    let path = path.strip_prefix("/v3beta/").map_or(Cow::from(path), |rest| format!("/v3/{rest}").into());
    let path = path
        .strip_prefix("/v3/kv/lease/")
        .map_or(Cow::from(&*path), |rest| format!("/v3/lease/{rest}").into());
    ResolvedMethod::at(path.as_bytes(), Format::Json)
}

/// Handles a request to one of the gateway's paths.
pub(super) async fn answer(
    service: &Arc<Service>,
    parts: &Parts,
    body: &mut RequestBody,
    connection: &ConnectionState,
) -> Response {
    // The gateway takes any media type, so a browser would send it a request from any page without asking.
    let checked =
        service.origins.check_request_host(parts).and_then(|()| service.origins.check_origin(&parts.headers));
    let mut response = match (checked, parts.uri.path()) {
        (Err(problem), _) => refusal(&from_problem(problem)),
        (Ok(()), "/version") => {
            response::json(format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"{CLUSTER_VERSION}"}}"#))
        }
        (Ok(()), path) if path.starts_with("/v2/") => {
            refusal(&Error::new(Code::NotFound, "etcd's v2 API is not supported: use a client for v3"))
        }
        (Ok(()), _) if parts.method != Method::POST => {
            let problem = Problem::new(problem::Code::MethodNotAllowed, "all of etcd's calls use POST");
            Problem { allow: Some("POST".to_owned()), ..problem }.response()
        }
        (Ok(()), path) => {
            let found = find(path);
            let reply = call(service, found, parts, body, connection).await;
            found.count(service, reply.as_ref().err(), connection.taken());
            reply.unwrap_or_else(|error| match found.run() {
                MethodKind::Exchange(_) | MethodKind::Endless(_) => failure(&error, error.to_stream_line()),
                _ => refusal(&error),
            })
        }
    };
    service.origins.add_cors_headers(PAGES, &parts.headers, &mut response);
    response
}

async fn call(
    service: &Arc<Service>,
    found: ResolvedMethod,
    parts: &Parts,
    body: &mut RequestBody,
    connection: &ConnectionState,
) -> Result<Response, Error> {
    let call = found.admit(Arc::clone(service), Metadata::of(parts)).await?;
    let limit = body::limit(found.max_request_bytes(service));
    let read = body::read(body, limit, &service.budgets.requests, connection).await;
    let (data, reservation) =
        read.map_err(|problem| from_problem(connection.bounds().counted(&problem).clone()))?;
    let request = RequestMessage { data, reservation };
    if found.is_long() {
        connection.ends_with_input();
    }
    let (MethodKind::Exchange(_) | MethodKind::Endless(_)) = found.run() else {
        return Ok(response::json(found.answer(&call, request).await?));
    };
    let mut running = found.begin(call, Requests::Json(Some(request), service.budgets.requests.clone()));
    let Responses { data, reservation } = running.next().await?.unwrap_or_default();
    if let MethodKind::Endless(_) = found.run() {
        let lines = lines(data.into_bytes(), reservation, Some(running));
        // There is no `Connection: close`: Patroni ends a watch through its connection's socket, which
        // Python's client forgets after that header.
        return Ok(response::live("application/json", StreamSource::LazyStream(lines)));
    }
    // The length is known then, so the client can keep its connection.
    let mut all = Vec::from(data.into_bytes());
    loop {
        match running.next().await {
            Ok(Some(more)) => all.extend(more.data.into_bytes()),
            Ok(None) => break,
            Err(error) => break all.extend(error.to_stream_line()),
        }
    }
    Ok(response::json(all))
}

/// Returns these lines and all further ones of a call. Each line is a chunk of its own, because some clients
/// parse each chunk as one document.
fn lines(
    mut unsent: Bytes,
    mut reserved: Option<Reservation>,
    mut running: Option<RunningStream>,
) -> LazyStream {
    LazyStream(Box::pin(async move {
        if unsent.is_empty() {
            drop((unsent, reserved));
            match running.as_mut()?.next().await.transpose()? {
                Ok(Responses { data, reservation }) => {
                    unsent = data.into_bytes();
                    reserved = reservation;
                }
                Err(error) => return Some((error.to_stream_line().into(), lines(Bytes::new(), None, None))),
            }
        }
        let line = unsent.split_to(memchr::memchr(b'\n', &unsent).map_or(unsent.len(), |end| end + 1));
        Some((line, lines(unsent, reserved, running)))
    }))
}

fn refusal(error: &Error) -> Response {
    failure(error, error.to_json())
}

fn failure(error: &Error, body: Vec<u8>) -> Response {
    let mut response = response::json(body);
    *response.status_mut() =
        StatusCode::from_u16(error.code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response
}
