//! The fast path for multiplexed gets and sets, which builds no HTTP request. An unusual or invalid call
//! falls back to the general handler, which also reports its error.

use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use raft_common::api::protocol::MAX_TIMEOUT_MS;
use raft_common::api::protocol::frames::{CallHead, Step};
use raft_common::api::protocol::percent::{self, Plus};
use tokio::time::Instant;

use super::dispatch::{Api, as_utf8};
use super::route::{Route, RouteHandler};
use super::routes::ROUTES;
use super::store::{raw, read, render_set};
use crate::node::access::Credentials;
use crate::node::{ClientId, Consistency, Item, Key, ReadOptions, Sequence, SessionStep, WriteOptions};
use crate::server::http::handler::CallResponse;
use crate::server::http::input::{self, MediaType};
use crate::server::http::problem::Problem;
use crate::server::http::response::Body;

const PATH: &str = "/api/raw/";
const LINEARIZABLE: &str = "?consistency=linearizable";

/// A call that is answered here.
#[derive(Debug)]
pub(super) enum FastCall {
    Get(Key, ReadOptions),
    Set(Key, MediaType, Bytes, WriteOptions),
}

impl FastCall {
    /// Returns `None` for all other calls.
    pub(super) fn read(call: &CallHead<'_>, body: &Bytes) -> Option<FastCall> {
        let key = call.target.strip_prefix(PATH)?;
        let timeout = match call.timeout_ms {
            Some(millis @ 1..=MAX_TIMEOUT_MS) => Some(Duration::from_millis(millis)),
            None => None,
            Some(_) => return None,
        };
        match (call.method, call.content_type, &call.step) {
            ("GET", None, None) => {
                let consistency = Consistency::Linearizable;
                Some(FastCall::Get(
                    self::key(key.strip_suffix(LINEARIZABLE)?)?,
                    ReadOptions { consistency, timeout },
                ))
            }
            ("PUT", Some(name), step) => {
                let media = [MediaType::Json, MediaType::OctetStream]
                    .into_iter()
                    .find(|media| media.name() == name)?;
                let session = match step {
                    Some(step) => Some(session_step(step)?),
                    None => None,
                };
                Some(FastCall::Set(self::key(key)?, media, body.clone(), WriteOptions { session, timeout }))
            }
            _ => None,
        }
    }

    /// Returns the row of the request that the call stands for.
    pub(super) fn route(&self) -> Option<&'static Route> {
        let is_same = |run| {
            matches!(
                (self, run),
                (FastCall::Get(..), RouteHandler::RawGet) | (FastCall::Set(..), RouteHandler::RawPut)
            )
        };
        ROUTES.iter().find(|route| is_same(route.run))
    }
}

fn key(encoded: &str) -> Option<Key> {
    let is_alone = !encoded.contains('?');
    let key = percent::decode(encoded, Plus::Literal).ok().filter(|_| is_alone)?;
    Key::new(&key).ok()
}

fn session_step(step: &Step<'_>) -> Option<SessionStep> {
    let Step { client, number, answered_below } = *step;
    let client = ClientId::new(client.as_bytes()).ok()?;
    let is_sound = number > 0 && answered_below <= number;
    is_sound.then_some(SessionStep { client, sequence: Sequence::Number { number, answered_below } })
}

/// Answers a call. The credentials are those of the call's connection.
///
/// The state of an `async fn` would store its arguments twice.
pub(super) fn answer<'a>(
    api: &'a Api,
    mut call: FastCall,
    route: &'static Route,
    credentials: Credentials<'a>,
) -> impl Future<Output = CallResponse> + Send + use<'a> {
    let began = Instant::now();
    async move {
        let reply = match try_respond(api, &mut call, route, credentials).await {
            Ok(reply) => reply,
            Err(problem) => api.connections.bounds().counted(&api.with_cause(problem)).response().into(),
        };
        api.count(Some(route), reply.status, began.elapsed());
        reply
    }
}

async fn try_respond(
    api: &Api,
    call: &mut FastCall,
    route: &Route,
    credentials: Credentials<'_>,
) -> Result<CallResponse, Problem> {
    let node = api.node.admit(credentials, route.need).await?;
    match call {
        FastCall::Get(key, options) => {
            let item = read(api, &node, key.clone(), *options).await?;
            let Item { value, revision } = item.ok_or_else(Problem::key_not_set)?;
            let reservation = api.budgets.responses.take(value.len())?;
            let (media, data) = raw(value);
            Ok(success(media, Some(revision.0), Body::from(data).holding(reservation)))
        }
        FastCall::Set(key, media, body, options) => {
            let body = as_utf8(std::mem::take(body), *media);
            let value = input::parse_raw(body, *media, api.max_value)?;
            let written = node.set_parsed(key.clone(), value, options).await?;
            Ok(success(MediaType::Json, None, Body::from(render_set(key, written))))
        }
    }
}

fn success(media: MediaType, revision: Option<u64>, body: Body) -> CallResponse {
    CallResponse {
        status: StatusCode::OK,
        content_type: HeaderValue::from_static(media.name()),
        revision,
        body,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn get(target: &str) -> CallHead<'_> {
        CallHead { method: "GET", target, timeout_ms: Some(1000), content_type: None, step: None }
    }

    fn put(target: &str) -> CallHead<'_> {
        let step = Some(Step { client: "c", number: 2, answered_below: 1 });
        CallHead { method: "PUT", content_type: Some("application/json"), step, ..get(target) }
    }

    #[test]
    fn plain_reads_and_writes_use_the_fast_path() {
        let read = |call: &CallHead<'_>| FastCall::read(call, &Bytes::from_static(b"1"));
        let is_key = |key: &Key| key.as_str() == "a/b é";
        let target = "/api/raw/a%2Fb%20%C3%A9?consistency=linearizable";
        assert_matches!(read(&get(target)), Some(FastCall::Get(key, _)) if is_key(&key));
        match read(&put("/api/raw/a%2Fb%20%C3%A9")) {
            Some(FastCall::Set(key, MediaType::Json, body, options)) => {
                let sequence = Sequence::Number { number: 2, answered_below: 1 };
                assert!(is_key(&key) && body == "1");
                assert_eq!(options.session.unwrap().sequence, sequence);
                assert_eq!(options.timeout, Some(Duration::from_secs(1)));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn other_calls_go_to_the_dispatcher() {
        let step = |client, number, answered_below| Some(Step { client, number, answered_below });
        for call in [
            get("/api/raw/a"),
            get("/api/raw/a?consistency=stale"),
            get("/api/raw/?consistency=linearizable"),
            get("/api/raw/%ff?consistency=linearizable"),
            get("/api/get/a?consistency=linearizable"),
            CallHead { timeout_ms: Some(0), ..get("/api/raw/a?consistency=linearizable") },
            CallHead { method: "HEAD", ..get("/api/raw/a?consistency=linearizable") },
            put("/api/raw/a?key=b"),
            put("/api/raw?key=b"),
            CallHead { timeout_ms: Some(MAX_TIMEOUT_MS + 1), ..put("/api/raw/a") },
            CallHead { content_type: Some("text/plain"), ..put("/api/raw/a") },
            CallHead { content_type: None, ..put("/api/raw/a") },
            CallHead { step: step("", 1, 0), ..put("/api/raw/a") },
            CallHead { step: step("c", 0, 0), ..put("/api/raw/a") },
            CallHead { step: step("c", 1, 2), ..put("/api/raw/a") },
        ] {
            assert!(FastCall::read(&call, &Bytes::new()).is_none(), "{call:?}");
        }
    }
}
