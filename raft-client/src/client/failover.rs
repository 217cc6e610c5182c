//! Failover: tries the endpoints in turn until one responds or the deadline passes.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use raft_fork::sync::{Mutex, RwLock};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep, sleep_until};

use super::api_request::{ApiRequest, Idempotency};
use super::connection::{ApiResponse, Connection, Endpoint, TransportError};
use super::discovery::Discovery;
use super::error::{ClientError, EndpointFailure};
use super::liveness::{NodeHealth, with_stall_callback};
use super::retry_state::{AttemptSlot, Backoff, RetryState};
use crate::api::protocol::{
    ErrorCause, OBJECT_HALTED, OBJECT_HEALING, PROBLEM_TYPE, SESSION_EXPIRED, STORE_FULL,
};
use crate::client::Token;
use crate::network::tls::Connector;
use crate::system::background::Spawner;

/// How long the client uses a longer hedge delay after a stalled endpoint has responded, so that a slow
/// cluster does not get every request several times.
const SLOW_CLUSTER_PERIOD: Duration = Duration::from_secs(10);

/// The result of one attempt.
enum AttemptOutcome {
    Response(ApiResponse),
    /// Another endpoint, or a later attempt, may succeed.
    Retry,
    /// The response did not come from a node. Another endpoint may be one.
    NotANode(ClientError),
    /// The write's session is unknown. This attempt had no effect.
    SessionExpired(String),
    /// No endpoint will accept the request. This attempt had no effect.
    Refused(ClientError),
}

/// The result of a call that got a response.
pub(super) enum CallOutcome {
    Response(ApiResponse),
    /// The write's session is unknown, and no attempt had or will have an effect.
    SessionExpired,
}

/// A node's `application/problem+json`.
#[derive(Deserialize)]
struct Problem {
    /// Distinguishes nodes' problems from errors of proxies and other services.
    #[serde(rename = "type")]
    kind: String,
    code: String,
    detail: String,
    #[serde(default)]
    reason: Option<String>,
    #[serde(default)]
    current: Option<Box<RawValue>>,
}

impl Problem {
    /// The error of a call that the node at `endpoint` refused.
    fn refusal(self, status: u16, endpoint: &Endpoint) -> ClientError {
        let Problem { code, mut detail, current, .. } = self;
        if code == "no_leader" {
            return ClientError::NoLeader { detail };
        }
        if status == 412 {
            let current = current.map_or_else(|| "null".to_owned(), |current| current.get().to_owned());
            return ClientError::ConditionFailed { detail, current };
        }
        if status == 401 && ErrorCause::of(&detail) != Some(ErrorCause::UnknownCommonName) {
            detail = endpoint.unauthorized();
        }
        ClientError::Problem { code, status, detail }
    }
}

/// The endpoints, and which of them to try first.
#[derive(Debug)]
pub(super) struct Endpoints {
    /// The endpoints that the client was created with.
    pub(super) given: Vec<Arc<Endpoint>>,
    /// Other members of the cluster, as reported by a node. They let the client continue when all the given
    /// endpoints have left the cluster.
    learned: RwLock<Vec<Arc<Endpoint>>>,
    /// How to connect to those.
    pub(super) connector: Connector,
    /// The tokens for endpoints that have none of their own.
    tokens: Vec<Token>,
    preferred: AtomicUsize,
    /// Until when the client considers the cluster slow, and hedges later.
    slow_until: Mutex<Option<Instant>>,
    pub(super) discovery: Discovery,
    /// Runs discovery and health checks.
    pub(super) background: Spawner,
}

impl Endpoints {
    /// The maximum number of endpoints to learn.
    const MAX_LEARNED: usize = 64;

    pub(super) fn new(
        mut given: Vec<Endpoint>,
        connector: Connector,
        mut tokens: Vec<Token>,
        background: Spawner,
    ) -> Endpoints {
        // If all given nodes are used without TLS, so are those that they report.
        let is_plain = !given.iter().any(Endpoint::has_tls);
        let connector = if is_plain { Connector::default() } else { connector };
        // A token in the text of one endpoint is for the whole cluster. If it was to be sent over TLS there,
        // it is not sent in clear text elsewhere.
        let mut needs_tls = false;
        if tokens.is_empty()
            && let Some(first) = given.iter().find(|endpoint| !endpoint.tokens.is_empty())
        {
            tokens.clone_from(&first.tokens);
            needs_tls = first.has_tls();
        }
        for endpoint in given.iter_mut().filter(|endpoint| endpoint.tokens.is_empty()) {
            if endpoint.has_tls() || !needs_tls {
                endpoint.tokens.clone_from(&tokens);
            }
        }
        let given = given.into_iter().map(Arc::new).collect();
        Endpoints {
            given,
            learned: RwLock::new(Vec::new()),
            connector,
            tokens,
            preferred: AtomicUsize::new(0),
            slow_until: Mutex::default(),
            discovery: Discovery::default(),
            background,
        }
    }

    /// The endpoint of a member that a node has reported. It gets a token only over TLS, because nobody
    /// told the client to trust the network there.
    pub(super) fn reported(&self, address: &str) -> Result<Endpoint, ClientError> {
        let mut endpoint = Endpoint::parse(address, &self.connector)?;
        endpoint.tokens = if endpoint.has_tls() { self.tokens.clone() } else { Vec::new() };
        Ok(endpoint)
    }

    /// All known endpoints, the given ones first.
    pub(super) fn all(&self) -> Vec<Arc<Endpoint>> {
        self.given.iter().chain(&*self.learned.read()).cloned().collect()
    }

    /// Replaces the learned endpoints by the members that a node has reported.
    pub(super) fn learn<'a>(&self, members: impl Iterator<Item = &'a str>) {
        let is_given = |address: &str| self.given.iter().any(|endpoint| endpoint.address == address);
        let members: Vec<_> = members.filter(|address| !is_given(address)).take(Self::MAX_LEARNED).collect();
        // Skip invalid addresses, and nodes that would refuse the client because it sends no token.
        let usable = |endpoint: &Endpoint| endpoint.tokens.is_empty() == self.tokens.is_empty();
        let mut learned = self.learned.write();
        let known = std::mem::take(&mut *learned);
        for address in members {
            match known.iter().find(|endpoint| endpoint.address == address) {
                Some(endpoint) => learned.push(Arc::clone(endpoint)),
                None => learned.extend(self.reported(address).ok().filter(usable).map(Arc::new)),
            }
        }
    }

    /// The position of the endpoint to try first.
    pub(super) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// Sets the endpoint to try first.
    pub(super) fn prefer(&self, position: usize) {
        self.preferred.store(position, Ordering::Relaxed);
    }

    /// The endpoint with this address.
    pub(super) fn known(&self, address: &str) -> Option<Arc<Endpoint>> {
        self.all().into_iter().find(|endpoint| endpoint.address == address)
    }

    /// The position of an address.
    pub(super) fn position(&self, address: &str) -> Option<usize> {
        self.all().iter().position(|endpoint| endpoint.address == address)
    }

    /// Whether a stalled endpoint has responded recently.
    pub(super) fn is_cluster_slow(&self) -> bool {
        self.slow_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Tries one endpoint after another, the preferred one first, until one responds or the deadline passes.
    /// If one stalls, hedged requests go to the next ones.
    pub(super) async fn call(
        &self,
        request: &ApiRequest<'_>,
        retry: &RetryState,
    ) -> Result<CallOutcome, ClientError> {
        let call = FailoverCall { endpoints: self, preferred: self.preferred(), request, retry };
        let rotate_on_drop = RotateOnDrop(call);
        let done = call.run().await;
        if !matches!(done, Err(ClientError::Timeout { .. } | ClientError::Unreachable { .. })) {
            std::mem::forget(rotate_on_drop);
        }
        done
    }
}

#[derive(Clone, Copy)]
struct FailoverCall<'a> {
    endpoints: &'a Endpoints,
    /// The endpoint to try first.
    preferred: usize,
    request: &'a ApiRequest<'a>,
    retry: &'a RetryState,
}

/// The attempts in flight, with the positions of their endpoints.
type Attempts<'a> = FuturesUnordered<Pin<Box<dyn Future<Output = (usize, AttemptOutcome)> + Send + 'a>>>;

impl FailoverCall<'_> {
    /// Tries the preferred endpoint, which usually responds. Otherwise fails over to the others.
    async fn run(&self) -> Result<CallOutcome, ClientError> {
        let retry = self.retry;
        if retry.left().is_zero() {
            return Err(retry.expired(self.request.idempotency.is_some()));
        }
        let position = self.preferred % retry.endpoints.len();
        let mut attempt = pin!(self.attempt(retry.begin(position)));
        let done = poll_fn(|context| match attempt.as_mut().poll(context) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending if retry.take_stalled() => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        });
        let stalled = match done.await {
            None => Some(attempt),
            Some(done) => match self.settle(position, done) {
                Some(done) => return done,
                None => None,
            },
        };
        Box::pin(self.fail_over(position, stalled)).await
    }

    /// Tries one endpoint after another, beginning after `first`, where an attempt may still be in flight.
    async fn fail_over(
        &self,
        first: usize,
        stalled: Option<impl Future<Output = AttemptOutcome> + Send>,
    ) -> Result<CallOutcome, ClientError> {
        let retry = self.retry;
        let count = self.retry.endpoints.len();
        let mut attempts = Attempts::new();
        if let Some(attempt) = stalled {
            attempts.push(Box::pin(async move { (first, attempt.await) }));
        }
        let mut backoff = Backoff::default();
        let mut step = 1;
        while !retry.left().is_zero() {
            let (newest, until) = if step < count {
                let position = (first + step) % count;
                step += 1;
                if !retry.has_capacity(position) {
                    continue;
                }
                let attempt = self.attempt(retry.begin(position));
                attempts.push(Box::pin(async move { (position, attempt.await) }));
                (Some(position), retry.deadline)
            } else {
                step = 0;
                (None, retry.deadline.min(Instant::now() + backoff.next()))
            };
            if let Some(done) = self.wait(&mut attempts, newest, until).await {
                return done;
            }
        }
        Err(retry.expired(self.request.idempotency.is_some()))
    }

    /// Waits for the attempts in flight. Returns `None` when it is time for another one: the newest has
    /// failed or stalled, or `until` has passed.
    async fn wait(
        &self,
        attempts: &mut Attempts<'_>,
        newest: Option<usize>,
        until: Instant,
    ) -> Option<Result<CallOutcome, ClientError>> {
        let mut until = pin!(sleep_until(until));
        loop {
            let stall = poll_fn(|_| match self.retry.take_stalled() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            });
            tokio::select! {
                biased;
                Some((position, done)) = attempts.next() => {
                    let is_newest = newest == Some(position);
                    if let Some(done) = self.settle(position, done) {
                        if !is_newest {
                            *self.endpoints.slow_until.lock() = Some(Instant::now() + SLOW_CLUSTER_PERIOD);
                        }
                        return Some(done);
                    }
                    if is_newest {
                        return None;
                    }
                }
                () = stall, if newest.is_some() => return None,
                () = &mut until => return None,
            }
        }
    }

    /// Returns the result of the call if this attempt settles it.
    fn settle(&self, position: usize, attempt: AttemptOutcome) -> Option<Result<CallOutcome, ClientError>> {
        let FailoverCall { endpoints, preferred, request, retry } = *self;
        // A refusal says nothing about other attempts, which may have had an effect.
        let maybe_applied =
            retry.maybe_happened() && (request.is_deduplicated() || request.is_not_retryable());
        let refused = |error: ClientError| match maybe_applied && !is_outcome(&error, request) {
            true => ClientError::Unknown { detail: error.to_string() },
            false => error,
        };
        match attempt {
            AttemptOutcome::Response(response) => {
                if position != preferred % retry.endpoints.len() {
                    endpoints.prefer(position);
                }
                Some(Ok(CallOutcome::Response(response)))
            }
            AttemptOutcome::SessionExpired(detail) if maybe_applied => {
                Some(Err(ClientError::Unknown { detail }))
            }
            AttemptOutcome::SessionExpired(_) => Some(Ok(CallOutcome::SessionExpired)),
            AttemptOutcome::Refused(error) => Some(Err(refused(error))),
            AttemptOutcome::NotANode(error) if retry.mark_not_a_node(position) => Some(Err(refused(error))),
            AttemptOutcome::Retry if maybe_applied && request.is_not_retryable() => {
                Some(Err(retry.expired(true)))
            }
            AttemptOutcome::Retry | AttemptOutcome::NotANode(_) => None,
        }
    }

    /// Sends the request to one endpoint. If a pooled connection turns out to be closed, it tries again with
    /// another one. Records a stall of the endpoint in the retry state.
    async fn attempt(&self, slot: AttemptSlot<'_>) -> AttemptOutcome {
        let FailoverCall { request, retry, .. } = *self;
        let position = slot.position;
        let endpoint = &retry.endpoints[position];
        let end = retry.attempt_end();
        let pool = endpoint.pools.current();
        let _in_flight = pool.begin();
        let mut may_multiplex = request.may_multiplex();
        loop {
            let began = Instant::now();
            let was_pooled = pool.is_connected();
            let connection = {
                let connection = pin!(endpoint.connection_for(&pool, request, may_multiplex, end));
                let late = pin!(sleep(retry.hedge_delay));
                with_stall_callback(connection, late, || retry.mark_stalled()).await
            };
            // If this request is what ends the connection, it does so only once.
            may_multiplex = false;
            let peer = connection.as_ref().ok().and_then(Connection::peer);
            let result = match connection {
                Err(error) => Err(error),
                Ok(connection) if request.is_not_retryable() => {
                    match Box::pin(self.exchange_once(endpoint, connection, end)).await {
                        Some(result) => result,
                        None => return AttemptOutcome::Retry,
                    }
                }
                Ok(connection) => {
                    let _sent = retry.send();
                    let exchange = pin!(connection.exchange(endpoint, request, end));
                    let hangs = pin!(retry.hangs(&self.endpoints.background, endpoint, &peer));
                    let notice = || {
                        endpoint.avoid(peer);
                        retry.mark_stalled();
                    };
                    with_stall_callback(exchange, hangs, notice).await
                }
            };
            let (error, may_have_arrived) = match result {
                Ok(response) => {
                    // Behind a TCP load balancer, a new connection to the same address reaches another node.
                    if response.status == 503
                        && (endpoint.addresses() > 1 || is_no_leader(endpoint, &response))
                    {
                        endpoint.avoid(peer);
                    }
                    return classify_response(endpoint, response, position, request, retry);
                }
                Err(TransportError::NotANode(detail)) => {
                    retry.failed(position, began, detail.clone(), false);
                    return AttemptOutcome::NotANode(endpoint.protocol_error(detail));
                }
                Err(TransportError::NotSent(error)) => (error, false),
                Err(TransportError::MaybeSent(error)) => (error, true),
            };
            retry.failed(position, began, error, may_have_arrived);
            if !was_pooled || (may_have_arrived && request.is_not_retryable()) || Instant::now() >= end {
                return AttemptOutcome::Retry;
            }
        }
    }

    /// Sends a request that cannot be hedged, unless the node would hold it for lack of a leader. Returns
    /// `None` if another attempt may have had an effect.
    async fn exchange_once(
        &self,
        endpoint: &Arc<Endpoint>,
        connection: Connection,
        end: Instant,
    ) -> Option<Result<ApiResponse, TransportError>> {
        let retry = self.retry;
        if let Some(peer) = connection.peer().filter(|_| retry.has_alternative_to(endpoint))
            && let NodeHealth::NoLeader(response) = endpoint
                .health(&self.endpoints.background, peer, retry.hedge_delay.min(retry.left() / 4))
                .await
        {
            return Some(Ok(response));
        }
        let _send_guard = retry.send_lock.lock().await;
        if retry.maybe_happened() {
            return None;
        }
        let _sent = retry.send();
        Some(connection.exchange(endpoint, self.request, end).await)
    }
}

/// Rotates the preferred endpoint when a call ends without a response or is cancelled. Otherwise a caller
/// with a short timeout might never get past an endpoint that hangs.
struct RotateOnDrop<'a>(FailoverCall<'a>);

impl Drop for RotateOnDrop<'_> {
    fn drop(&mut self) {
        let FailoverCall { endpoints, preferred, retry, .. } = self.0;
        let next = retry.latest() + 1;
        // Another call may have chosen an endpoint meanwhile.
        let _ = endpoints.preferred.compare_exchange(preferred, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Whether an error is the outcome of a write, and so of all its attempts: the cluster remembers it under the
/// write's number.
fn is_outcome(error: &ClientError, request: &ApiRequest<'_>) -> bool {
    let is_remembered = match error {
        ClientError::ConditionFailed { .. } => true,
        ClientError::Problem { code, .. } => code == "lease_not_found",
        _ => false,
    };
    is_remembered && request.is_deduplicated()
}

/// Sends a request to one endpoint, without retrying it.
pub(super) async fn send_once(
    endpoint: &Endpoint,
    request: &ApiRequest<'_>,
    timeout: Duration,
) -> Result<ApiResponse, ClientError> {
    let end = Instant::now() + timeout;
    match endpoint.exchange(request, end).await {
        Ok(response) if response.status < 300 => Ok(response),
        Ok(response) => Err(refusal(endpoint, &response)?),
        Err(error) => Err(endpoint.transport_error(error)),
    }
}

/// Converts a node's problem document into an error.
pub(super) fn refusal(endpoint: &Endpoint, response: &ApiResponse) -> Result<ClientError, ClientError> {
    Ok(problem(endpoint, response)?.refusal(response.status, endpoint))
}

impl Endpoint {
    /// Why the node responds with 401, and what to do.
    pub(super) fn unauthorized(&self) -> String {
        let address = &self.address;
        if self.tokens.is_empty() {
            format!("{address} requires a token: set RAFT_TOKEN, or name a file in RAFT_TOKEN_FILE")
        } else {
            format!("{address} does not accept the token: it was revoked, or is for another cluster")
        }
    }

    /// The error for a response that did not come from a node.
    fn protocol_error(&self, detail: String) -> ClientError {
        ClientError::Protocol { endpoint: self.address.clone(), detail }
    }

    /// The error of a read that only this endpoint could serve.
    pub(super) fn transport_error(&self, error: TransportError) -> ClientError {
        let failed = |error| vec![EndpointFailure { endpoint: self.address.clone(), error }];
        match error {
            TransportError::NotANode(detail) => self.protocol_error(detail),
            TransportError::NotSent(error) => ClientError::Unreachable { failures: failed(error) },
            TransportError::MaybeSent(error) => {
                ClientError::Timeout { maybe_happened: false, failures: failed(error) }
            }
        }
    }
}

fn problem(endpoint: &Endpoint, response: &ApiResponse) -> Result<Problem, ClientError> {
    let problem = serde_json::from_slice(&response.body).ok();
    let is_nodes = |problem: &Problem| problem.kind.strip_prefix(PROBLEM_TYPE) == Some(&problem.code);
    problem.filter(is_nodes).ok_or_else(|| ClientError::Protocol {
        endpoint: endpoint.address.clone(),
        detail: format!("it responded with status {} and no problem document of a node's", response.status),
    })
}

/// Whether a node has responded with the error `no_leader`.
pub(super) fn is_no_leader(endpoint: &Endpoint, response: &ApiResponse) -> bool {
    problem(endpoint, response).is_ok_and(|problem| problem.code == "no_leader")
}

fn classify_response(
    endpoint: &Endpoint,
    response: ApiResponse,
    position: usize,
    request: &ApiRequest<'_>,
    retry: &RetryState,
) -> AttemptOutcome {
    if response.status < 300 {
        return AttemptOutcome::Response(response);
    }
    let problem = match problem(endpoint, &response) {
        Ok(problem) => problem,
        Err(error) => return classify_foreign_error(error, response.status, position, retry),
    };
    match response.status {
        409 if matches!(request.idempotency, Some(Idempotency::Sequenced(_)))
            && problem.reason.as_deref() == Some(SESSION_EXPIRED) =>
        {
            AttemptOutcome::SessionExpired(problem.detail)
        }
        503 if matches!(problem.reason.as_deref(), Some(OBJECT_HALTED | OBJECT_HEALING)) => {
            retry.record_retryable(position, problem.detail.clone(), false);
            let is_everywhere = retry.mark_halted(position, problem.reason.as_deref() == Some(OBJECT_HALTED));
            let error = problem.refusal(response.status, endpoint);
            retry.set_rejection(Some(error.clone()));
            if is_everywhere { AttemptOutcome::Refused(error) } else { AttemptOutcome::Retry }
        }
        429 | 502..=504 => {
            // Only these two errors leave open whether the write happened or may still happen.
            let maybe_happened = response.status == 504 || problem.code == "failed";
            retry.record_retryable(position, problem.detail.clone(), maybe_happened);
            let is_outage = matches!(problem.code.as_str(), "no_leader" | "overloaded" | "disk_full");
            retry.set_rejection(is_outage.then(|| problem.refusal(response.status, endpoint)));
            AttemptOutcome::Retry
        }
        status => {
            retry.is_store_full.store(problem.reason.as_deref() == Some(STORE_FULL), Ordering::Relaxed);
            AttemptOutcome::Refused(problem.refusal(status, endpoint))
        }
    }
}

/// Handles an error that did not come from a node, but from a proxy or another service.
fn classify_foreign_error(
    error: ClientError,
    status: u16,
    position: usize,
    retry: &RetryState,
) -> AttemptOutcome {
    // A proxy may have forwarded the request before it lost the node or the response.
    retry.record_retryable(position, format!("status {status}, and not from a node"), status >= 500);
    match status {
        429 | 502..=504 => AttemptOutcome::Retry,
        _ => AttemptOutcome::NotANode(error),
    }
}
