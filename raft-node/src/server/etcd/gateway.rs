//! Serves etcd's calls as JSON over HTTP/1.1, as its gateway does.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use raft_etcd::{CLUSTER_VERSION, Code, Error, VERSION};

use super::call::Metadata;
use super::codec::{Format, RequestMessage, RunningStream};
use super::methods::{MethodKind, ResolvedMethod};
use super::service::Service;
use crate::server::http::body::{self, RequestBody};
use crate::server::http::cors::CorsAccess;
use crate::server::http::problem::{self, Problem};
use crate::server::http::response::{self, Body, LazyStream, Response};
use crate::server::http::timeouts::ConnectionState;

/// The pages that may use the gateway.
pub(super) const PAGES: CorsAccess = CorsAccess::Allowed;

/// Whether the response to this path is a stream, or may take any time.
pub(super) fn is_long(path: &str) -> bool {
    matches!(find(path).run(), MethodKind::Endless(_) | MethodKind::Waiting(_))
}

fn find(path: &str) -> ResolvedMethod {
    // Clients of etcd 3.3 have other paths for the same calls.
    let path = path.strip_prefix("/v3beta/").map_or(Cow::from(path), |rest| format!("/v3/{rest}").into());
    let path = path
        .strip_prefix("/v3/kv/lease/")
        .map_or(Cow::from(&*path), |rest| format!("/v3/lease/{rest}").into());
    ResolvedMethod::at(path.as_bytes(), Format::Json)
}

/// Answers a request to one of the gateway's paths.
pub(super) async fn answer(
    service: &Arc<Service>,
    parts: &Parts,
    body: &mut RequestBody,
    activity: &ConnectionState,
) -> Response {
    // The gateway takes any media type, so a browser would send it a request from any page without asking.
    let checked =
        service.origins.check_request_host(parts).and_then(|()| service.origins.check_origin(&parts.headers));
    let mut response = match (checked, parts.uri.path()) {
        (Err(problem), _) => refusal(&Error::new(Code::PermissionDenied, problem.detail)),
        (Ok(()), "/version") => {
            response::json(format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"{CLUSTER_VERSION}"}}"#))
        }
        (Ok(()), _) if parts.method != Method::POST => {
            let problem = Problem::new(problem::Code::MethodNotAllowed, "all of etcd's calls use POST");
            Problem { allow: Some("POST".to_owned()), ..problem }.response()
        }
        (Ok(()), path) => {
            let found = find(path);
            let answer = call(service, found, parts, body, activity).await;
            found.count(service, answer.as_ref().err(), activity.taken());
            answer.unwrap_or_else(|error| match found.run() {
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
    activity: &ConnectionState,
) -> Result<Response, Error> {
    let mut metadata = Metadata::default();
    for (name, value) in &parts.headers {
        let name = name.as_str();
        metadata.note(name.strip_prefix("grpc-metadata-").unwrap_or(name).as_bytes(), value.as_bytes());
    }
    let limit = body::limit(service.max_message_bytes());
    let (data, reservation) =
        body::read(body, limit, &service.budgets.requests, activity).await.map_err(unread)?;
    if let MethodKind::Endless(_) | MethodKind::Waiting(_) = found.run() {
        activity.ends_with_input();
    }
    let (MethodKind::Exchange(serve) | MethodKind::Endless(serve)) = found.run() else {
        let (response, reservation) = found.answer(Arc::clone(service), metadata, data).await?;
        return Ok(response::json(Body::from(response).holding(reservation)));
    };
    let (requests, mut running) = found.begin(Arc::clone(service), metadata, serve);
    // The receiver lives as long as the call.
    let _ = requests.send(RequestMessage { data, reservation });
    drop(requests);
    let mut all = running.next().await?.unwrap_or_default().take_all();
    if let MethodKind::Endless(_) = found.run() {
        return Ok(response::parts("application/json", lines(all.into(), Some(running))));
    }
    // The length is known then, so the client can keep its connection.
    loop {
        match running.next().await {
            Ok(Some(mut more)) => all.extend(more.take_all()),
            Ok(None) => break,
            Err(error) => break all.extend(error.to_stream_line()),
        }
    }
    Ok(response::json(all))
}

/// Returns these lines and all further ones of a call. Each line is a chunk of its own, because some clients
/// parse each chunk as one document.
fn lines(mut unsent: Bytes, mut running: Option<RunningStream>) -> LazyStream {
    LazyStream(Box::pin(async move {
        if unsent.is_empty() {
            match running.as_mut()?.next().await {
                Ok(next) => unsent = next?.take_all().into(),
                Err(error) => return Some((error.to_stream_line().into(), lines(Bytes::new(), None))),
            }
        }
        let line = unsent.split_to(memchr::memchr(b'\n', &unsent).map_or(unsent.len(), |end| end + 1));
        Some((line, lines(unsent, running)))
    }))
}

/// Returns the error for a body that could not be read.
fn unread(problem: Problem) -> Error {
    match problem.code {
        problem::Code::TooLarge => Error::TOO_LARGE,
        problem::Code::Overloaded => Error::TOO_MANY_REQUESTS,
        _ => Error::new(Code::InvalidArgument, problem.detail),
    }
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
