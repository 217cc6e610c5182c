//! The table of all calls. gRPC, the JSON gateway, the checks of access and the metrics follow from it.
//!
//! Both protocols admit a call in the same order: [`ResolvedMethod::admit`] authenticates it from its
//! headers, its body is read into reserved memory, and [`ResolvedMethod::answer`] reserves memory for
//! decoding it and for its response.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_core::access::TokenRole;
use raft_etcd::messages::Empty;
use raft_etcd::{Backend as _, Code, Error, calls};
use tokio::time::timeout;

use super::call::{Call, Metadata};
use super::codec::{BidiStream, CallFuture, Format, Message, RequestMessage, Requests, RunningStream};
use super::service::{MAX_METHODS, Service};
use super::{auth, cluster, leases, locks, request_size, snapshot, watch};
use crate::node::access::RequiredAccess;
use crate::server::http::response::Body;
use crate::server::http::route_metrics::{self, RouteMetrics};
use crate::server::memory_budget::SMALL_BODY_BYTES;

/// A response whose keys need more memory is encoded and freed on another thread.
const MAX_INLINE_RESPONSE_BYTES: usize = 2 << 20;

type UnaryHandler = for<'a> fn(&'a Call, Bytes) -> CallFuture<'a, Vec<u8>>;
type StreamHandler = fn(Call, BidiStream) -> CallFuture<'static, ()>;

/// What answers a call.
#[derive(Clone, Copy)]
pub(super) enum MethodKind {
    /// One response, within the time limit of the node.
    Unary(UnaryHandler),
    /// One response, after any time.
    Waiting(UnaryHandler),
    /// A response for each request.
    Exchange(StreamHandler),
    /// Any number of responses, usually until the client goes away.
    Endless(StreamHandler),
    /// Nothing does. The text says what to use instead.
    Missing(&'static str),
}

/// A call of etcd's API.
pub(super) struct Method {
    /// The path in gRPC.
    grpc: &'static str,
    /// The path in the JSON gateway. Empty if there is none.
    json: &'static str,
    need: RequiredAccess,
    pub(super) run: MethodKind,
}

const READ: RequiredAccess = RequiredAccess::Token(TokenRole::Read);
const WRITE: RequiredAccess = RequiredAccess::Token(TokenRole::Write);

const fn row(grpc: &'static str, json: &'static str, need: RequiredAccess, run: MethodKind) -> Method {
    Method { grpc, json, need, run }
}

const fn missing(grpc: &'static str, json: &'static str, advice: &'static str) -> Method {
    row(grpc, json, RequiredAccess::Nothing, MethodKind::Missing(advice))
}

/// Decodes the request, calls `work`, and encodes its response.
fn answer<'a, Q: Message, A: Message, F>(
    call: &'a Call,
    request: Bytes,
    work: impl FnOnce(&'a Call, Q) -> F + Send + 'a,
) -> CallFuture<'a, Vec<u8>>
where
    F: Future<Output = Result<A, Error>> + Send + 'a,
{
    Box::pin(async move {
        let format = call.format;
        let response = work(call, format.decode(request)?).await?;
        if call.listed_bytes() <= MAX_INLINE_RESPONSE_BYTES {
            return Ok(format.encode(&response));
        }
        call.run_blocking(move || format.encode(&response)).await
    })
}

/// A row's [`MethodKind::Unary`] with this function.
macro_rules! unary {
    ($work:expr) => {
        MethodKind::Unary(|call, request| answer(call, request, $work))
    };
}

const TXN: &str = "/etcdserverpb.KV/Txn";

const JOIN: &str = "a node adds itself here: start raft-server with --join";
const MOVE: &str = "a node reports its own address here: start it again with the new port or --advertise";
const DOWNGRADE: &str = "the cluster runs raft-server, which has no versions of etcd to go back to";
const SWITCH: &str = "the nodes' settings decide whether clients need a token: see --token-file";
const USERS: &str = "access tokens replace users and roles here: create one with raft-server client tokens, \
                     and give it as the password";
const UNKNOWN: &str = "raft-server does not know this call: it offers the API of etcd 3.6";

/// All calls. The search is linear, so the most frequent ones come first. The last row stands for all others.
#[rustfmt::skip]
static METHODS: &[Method] = &[
    row("/etcdserverpb.KV/Range", "/v3/kv/range", READ, unary!(calls::range)),
    row("/etcdserverpb.KV/Put", "/v3/kv/put", WRITE, unary!(leases::put)),
    // The node checks the role if the transaction writes.
    row(TXN, "/v3/kv/txn", READ, unary!(calls::txn)),
    row("/etcdserverpb.KV/DeleteRange", "/v3/kv/deleterange", WRITE, unary!(calls::delete_range)),
    row("/etcdserverpb.KV/Compact", "/v3/kv/compaction", WRITE, unary!(calls::compact)),
    row("/etcdserverpb.Watch/Watch", "/v3/watch", READ,
        MethodKind::Endless(|call, stream| Box::pin(watch::watch(call, stream)))),

    row("/etcdserverpb.Lease/LeaseKeepAlive", "/v3/lease/keepalive", WRITE,
        MethodKind::Exchange(|call, stream| Box::pin(leases::keep_alive(call, stream)))),
    row("/etcdserverpb.Lease/LeaseGrant", "/v3/lease/grant", WRITE, unary!(calls::lease_grant)),
    row("/etcdserverpb.Lease/LeaseRevoke", "/v3/lease/revoke", WRITE, unary!(calls::lease_revoke)),
    row("/etcdserverpb.Lease/LeaseTimeToLive", "/v3/lease/timetolive", READ,
        unary!(leases::time_to_live)),
    row("/etcdserverpb.Lease/LeaseLeases", "/v3/lease/leases", READ,
        unary!(|call, _: Empty| calls::lease_leases(call))),

    row("/v3lockpb.Lock/Lock", "/v3/lock/lock", WRITE,
        MethodKind::Waiting(|call, request| answer(call, request, locks::lock))),
    row("/v3lockpb.Lock/Unlock", "/v3/lock/unlock", WRITE, unary!(calls::unlock)),
    row("/v3electionpb.Election/Campaign", "/v3/election/campaign", WRITE,
        MethodKind::Waiting(|call, request| answer(call, request, locks::campaign))),
    row("/v3electionpb.Election/Proclaim", "/v3/election/proclaim", WRITE, unary!(calls::proclaim)),
    row("/v3electionpb.Election/Leader", "/v3/election/leader", READ, unary!(calls::leader)),
    row("/v3electionpb.Election/Resign", "/v3/election/resign", WRITE, unary!(calls::resign)),
    row("/v3electionpb.Election/Observe", "/v3/election/observe", READ,
        MethodKind::Endless(|call, stream| Box::pin(locks::observe(call, stream)))),

    // The handler checks a token, if there is one.
    row("/etcdserverpb.Cluster/MemberList", "/v3/cluster/member/list", RequiredAccess::Nothing,
        unary!(cluster::member_list)),
    row("/etcdserverpb.Cluster/MemberRemove", "/v3/cluster/member/remove", RequiredAccess::Operator,
        unary!(cluster::member_remove)),
    row("/etcdserverpb.Cluster/MemberPromote", "/v3/cluster/member/promote", RequiredAccess::Operator,
        unary!(cluster::member_promote)),
    missing("/etcdserverpb.Cluster/MemberAdd", "/v3/cluster/member/add", JOIN),
    missing("/etcdserverpb.Cluster/MemberUpdate", "/v3/cluster/member/update", MOVE),

    row("/etcdserverpb.Maintenance/Status", "/v3/maintenance/status", READ, unary!(cluster::status)),
    row("/etcdserverpb.Maintenance/Alarm", "/v3/maintenance/alarm", READ, unary!(cluster::alarm)),
    row("/etcdserverpb.Maintenance/Hash", "/v3/maintenance/hash", READ, unary!(cluster::hash)),
    row("/etcdserverpb.Maintenance/HashKV", "/v3/maintenance/hashkv", READ, unary!(calls::hash_kv)),
    row("/etcdserverpb.Maintenance/MoveLeader", "/v3/maintenance/transfer-leadership",
        RequiredAccess::Operator, unary!(cluster::move_leader)),
    row("/etcdserverpb.Maintenance/Defragment", "/v3/maintenance/defragment", RequiredAccess::Operator,
        unary!(cluster::defragment)),
    row("/etcdserverpb.Maintenance/Snapshot", "/v3/maintenance/snapshot", RequiredAccess::Backup,
        MethodKind::Endless(|call, stream| Box::pin(snapshot::snapshot(call, stream)))),
    missing("/etcdserverpb.Maintenance/Downgrade", "/v3/maintenance/downgrade", DOWNGRADE),
    row("/grpc.health.v1.Health/Check", "", RequiredAccess::Nothing, unary!(cluster::health)),
    row("/grpc.health.v1.Health/Watch", "", RequiredAccess::Nothing,
        MethodKind::Endless(|call, stream| Box::pin(cluster::watch_health(call, stream)))),

    row("/etcdserverpb.Auth/Authenticate", "/v3/auth/authenticate", RequiredAccess::Nothing,
        unary!(auth::authenticate)),
    row("/etcdserverpb.Auth/AuthStatus", "/v3/auth/status", RequiredAccess::Nothing, unary!(auth::status)),
    missing("/etcdserverpb.Auth/AuthEnable", "/v3/auth/enable", SWITCH),
    missing("/etcdserverpb.Auth/AuthDisable", "/v3/auth/disable", SWITCH),
    missing("/etcdserverpb.Auth/User*", "/v3/auth/user/*", USERS),
    missing("/etcdserverpb.Auth/Role*", "/v3/auth/role/*", USERS),
    missing("/*", "/v3/*", UNKNOWN),
];

const _: () = assert!(METHODS.len() <= MAX_METHODS);

/// A call that a client has asked for.
#[derive(Clone, Copy)]
pub(super) struct ResolvedMethod {
    row: usize,
    format: Format,
}

impl Method {
    fn path(&self, format: Format) -> &'static str {
        if format == Format::Grpc { self.grpc } else { self.json }
    }
}

impl ResolvedMethod {
    /// Finds the row of a path. `*` at the end of a row's path matches any text.
    pub(super) fn at(path: &[u8], format: Format) -> ResolvedMethod {
        let matches = |method: &Method| match method.path(format).as_bytes() {
            [start @ .., b'*'] => path.starts_with(start),
            own => own == path && !own.is_empty(),
        };
        ResolvedMethod { row: METHODS.iter().position(matches).unwrap_or(METHODS.len() - 1), format }
    }

    pub(super) fn run(self) -> MethodKind {
        METHODS[self.row].run
    }

    /// Whether the response is a stream, or may take any time.
    pub(super) fn is_long(self) -> bool {
        match self.run() {
            MethodKind::Endless(_) | MethodKind::Waiting(_) => true,
            // In JSON, the body has all requests.
            MethodKind::Exchange(_) => self.format == Format::Grpc,
            MethodKind::Unary(_) | MethodKind::Missing(_) => false,
        }
    }

    /// Authenticates a call, before its body is read.
    pub(super) async fn admit(self, service: Arc<Service>, metadata: Metadata) -> Result<Call, Error> {
        if let MethodKind::Missing(advice) = self.run() {
            return Err(Error::new(Code::Unimplemented, advice));
        }
        Call::admit(service, self.format, METHODS[self.row].need, metadata).await
    }

    /// Returns the maximum size of a request in protobuf. Calls without a token cannot use the node's budget.
    pub(super) fn max_request_bytes(self, service: &Service) -> usize {
        match METHODS[self.row].need {
            RequiredAccess::Nothing => SMALL_BODY_BYTES / 4,
            _ => service.max_message_bytes(),
        }
    }

    /// Handles a call that has one response.
    pub(super) async fn answer(self, call: &Call, request: RequestMessage) -> Result<Body, Error> {
        let RequestMessage { data, reservation: _body } = request;
        let decoded_bytes = match self.format {
            Format::Json => request_size::of_json(&data)?,
            Format::Grpc if METHODS[self.row].grpc == TXN => request_size::of_transaction(&data)?,
            Format::Grpc => 0,
        };
        if METHODS[self.row].need == RequiredAccess::Nothing && decoded_bytes > SMALL_BODY_BYTES {
            return Err(Error::TOO_LARGE);
        }
        let _decoded = call.service.budgets.requests.fit(None, decoded_bytes).await?;
        let budget = &call.service.budgets.responses;
        let mut response = self.run_unary(call, data.clone()).await?;
        let mut reserved = call.take_memory();
        if reserved.is_none() && !call.has_written() && budget.must_wait(response.len()) {
            // A response that waited would use memory beyond the budget. A read can be repeated instead.
            let bytes = std::mem::take(&mut response).len();
            reserved = budget.fit(None, bytes).await?;
            response = self.run_unary(call, data).await?;
        }
        let reservation = match budget.fit(reserved, response.len()).await {
            Ok(reservation) => reservation,
            Err(_) if call.has_written() => None,
            Err(error) => return Err(error.into()),
        };
        Ok(Body::from(response).holding(reservation))
    }

    async fn run_unary(self, call: &Call, request: Bytes) -> Result<Vec<u8>, Error> {
        match self.run() {
            MethodKind::Unary(response) => response(call, request).await,
            MethodKind::Waiting(response) => {
                Box::pin(within(call.metadata.timeout, response(call, request))).await
            }
            _ => Err(Error::new(Code::Internal, "this call is not unary")),
        }
    }

    /// Begins a stream. It ends when the node stops serving, so that its client goes to another node.
    /// A stream that needs a leader also ends when the node has lost it.
    pub(super) fn begin(self, call: Call, requests: Requests) -> RunningStream {
        RunningStream::begin(requests, |stream| {
            Box::pin(async move {
                let (MethodKind::Exchange(serve) | MethodKind::Endless(serve)) = self.run() else {
                    return Err(Error::new(Code::Internal, "this call is not a stream"));
                };
                tokio::select! {
                    biased;
                    () = call.node.handle().until_not_serving() => Err(Error::STOPPED),
                    error = call.until_leaderless(), if call.metadata.needs_leader => Err(error),
                    done = within(call.metadata.timeout, serve(call.detached(), stream)) => done,
                }
            })
        })
    }

    /// Counts a call that has ended, under the HTTP status that the gateway has for its error.
    pub(super) fn count(self, service: &Service, error: Option<&Error>, took: Duration) {
        let status = error.map_or(200, |error| error.code.http_status());
        let tally = service.request_metrics[self.row][self.format as usize].get_or_init(Box::default);
        // The time of the other calls is up to their clients.
        if let MethodKind::Unary(_) = self.run() {
            tally.count(status, Some(took));
            let route = ("POST", METHODS[self.row].path(self.format));
            route_metrics::log_if_slow(&service.node.node_metrics().slow, route, status, took);
        } else {
            tally.count(status, None);
        }
    }
}

/// Ends a call that waits at its client's deadline.
async fn within<T>(limit: Option<Duration>, work: CallFuture<'_, T>) -> Result<T, Error> {
    match limit {
        Some(limit) => timeout(limit, work).await.unwrap_or(Err(Error::DEADLINE_EXCEEDED)),
        None => work.await,
    }
}

/// Returns the path and the counts of each call that was used.
pub(super) fn route_metrics(service: &Service) -> Vec<(&'static str, &RouteMetrics)> {
    let mut used = Vec::new();
    for (method, route_metrics) in METHODS.iter().zip(&service.request_metrics) {
        for format in [Format::Grpc, Format::Json] {
            used.extend(route_metrics[format as usize].get().map(|tally| (method.path(format), &**tally)));
        }
    }
    used
}
