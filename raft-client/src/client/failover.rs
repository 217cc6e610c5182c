//! Failover: tries the endpoints in turn until one responds or the deadline passes.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use raft_common::api::http::ApiResponse;
use raft_common::leases::keep_alive::CallOnDrop;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::api_request::ApiRequest;
use super::classification::{AttemptOutcome, classify_response, is_no_leader, is_outcome, refusal};
use super::connection::{Connection, DIAL_TIMEOUT, Endpoint, TransportError};
use super::endpoints::Endpoints;
use super::error::ClientError;
use super::liveness::{NodeHealth, with_stall_callback};
use super::local_endpoint::LocalEndpoint;
use super::retry_state::{AttemptSlot, Backoff, RetryState};

/// The result of a call that got a response.
pub(super) enum CallOutcome {
    Response(ApiResponse),
    /// The write's session is unknown, and no attempt had or will have an effect.
    SessionExpired,
}

impl Endpoints {
    /// Tries one endpoint after another, the preferred one first, until one responds or the deadline passes.
    /// If one stalls, hedged requests go to the next ones.
    pub(super) async fn call(
        &self,
        request: &ApiRequest<'_>,
        retry: &RetryState,
    ) -> Result<CallOutcome, ClientError> {
        if let Some(local) = self.local.get().filter(|local| local.serves(request)) {
            let preferred = LocalEndpoint::POSITION;
            let call = FailoverCall { endpoints: self, preferred, local: Some(local), request, retry };
            match Box::pin(call.run_locally(local)).await {
                // A later page of a listing asks for the revision of the first page, which may have come from
                // the leader. A follower that has not reached that revision responds with 400, so send the
                // request to the leader.
                Err(ClientError::Problem { status: 400, .. }) => {}
                done => return done,
            }
        }
        let preferred = self.preferred();
        // Rotate the preferred endpoint if calls end without a response. Otherwise a caller with a short
        // timeout might never get past an endpoint that hangs.
        let rotate = move || self.prefer_instead_of(preferred, retry.latest() + 1);
        let began = Instant::now();
        let on_cancel = CallOnDrop(Some(move || {
            let may_hang = !request.is_long_poll() && self.record_cancellation(began);
            if may_hang {
                rotate();
            }
        }));
        let done = FailoverCall { endpoints: self, preferred, local: None, request, retry }.run().await;
        std::mem::forget(on_cancel);
        match done {
            Err(ClientError::Timeout { .. } | ClientError::Unreachable { .. }) => rotate(),
            _ => self.record_response(request),
        }
        done
    }
}

struct FailoverCall<'a> {
    endpoints: &'a Endpoints,
    /// The endpoint to try first.
    preferred: usize,
    /// Set if the call begins at the node on this host. Such a call does not change the client's preferred
    /// endpoint, which should remain the leader.
    local: Option<&'a LocalEndpoint>,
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
        Box::pin(self.fail_over(position, position + 1, stalled)).await
    }

    /// As [`FailoverCall::run`], for a read that begins at the node on this host. It hedges after a fixed
    /// delay, without waiting for a health check to fail. A node can pass that check and still delay even
    /// stale reads, for example while an object replays its log.
    async fn run_locally(&self, local: &LocalEndpoint) -> Result<CallOutcome, ClientError> {
        if self.request.is_stale_read() {
            return self.hedge_after(self.retry.hedge_delay / 2).await;
        }
        // After a read that is late, fails or is cancelled, the next ones go to the leader.
        let bypass_on_drop = CallOnDrop(Some(|| local.record_failure()));
        let began = Instant::now();
        let delay = local.hedge_delay();
        let done = self.hedge_after(delay).await;
        if began.elapsed() < delay && !self.retry.left().is_zero() {
            std::mem::forget(bypass_on_drop);
        }
        done
    }

    /// Tries the local endpoint, and after the delay also the others, beginning with the leader.
    async fn hedge_after(&self, delay: Duration) -> Result<CallOutcome, ClientError> {
        let FailoverCall { endpoints, preferred, retry, .. } = *self;
        let mut attempt = pin!(self.attempt(retry.begin(preferred)));
        let limit = delay.min(retry.left() / 2);
        let stalled = match timeout(limit, attempt.as_mut()).await.map(|done| self.settle(preferred, done)) {
            Ok(Some(done)) => return done,
            Ok(None) => None,
            Err(_) => Some(attempt),
        };
        self.fail_over(preferred, endpoints.preferred().max(preferred + 1), stalled).await
    }

    /// Tries one endpoint after another, beginning at `next`. The attempt at `first` may still be in flight.
    async fn fail_over(
        &self,
        first: usize,
        next: usize,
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
                let position = (next + count - 1 + step) % count;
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
        // The deadline has passed, but timers fire up to a millisecond late. Wait until the attempts have
        // noticed their own timeouts, so that the error can say why each endpoint has failed.
        let done = self.wait(&mut attempts, None, retry.deadline).await;
        done.unwrap_or_else(|| Err(retry.expired(self.request.idempotency.is_some())))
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
                        if !is_newest && self.local.is_none() {
                            self.endpoints.mark_cluster_slow();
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

    /// Returns the result of the call if this attempt decides it, or `None` if the call has to continue.
    fn settle(&self, position: usize, attempt: AttemptOutcome) -> Option<Result<CallOutcome, ClientError>> {
        let FailoverCall { endpoints, preferred, local, request, retry } = *self;
        let has_failed_over = position != preferred % retry.endpoints.len();
        if let Some(local) = local
            && has_failed_over
            && matches!(attempt, AttemptOutcome::Response(_) | AttemptOutcome::Refused(_))
        {
            local.record_failure();
        }
        // A refusal says nothing about other attempts, which may have had an effect.
        let maybe_applied =
            retry.maybe_happened() && (request.is_deduplicated() || request.is_not_retryable());
        let refused = |error: ClientError| match maybe_applied && !is_outcome(&error, request) {
            true => ClientError::Unknown { detail: error.to_string() },
            false => error,
        };
        match attempt {
            AttemptOutcome::Response(response) => {
                if has_failed_over && local.is_none() {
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
        let mut end = retry.attempt_end();
        let pool = endpoint.pools.current();
        let _in_flight = pool.begin();
        let mut may_multiplex = request.may_multiplex();
        loop {
            let began = Instant::now();
            let was_pooled = pool.is_connected();
            let connection = {
                // Restarting a slow TLS handshake would only add to the node's load.
                let limit = if endpoint.has_tls() { retry.deadline } else { end };
                let connection = pin!(endpoint.connection_for(&pool, request, may_multiplex, limit));
                let late = pin!(sleep(retry.hedge_delay));
                with_stall_callback(connection, late, || retry.mark_stalled()).await
            };
            // If the TLS handshake was slow, the node is probably overloaded, and the call is hedged already.
            // A health check, or a retry after an early timeout, would need another handshake. So skip the
            // check, and give the request more time.
            let was_slow = endpoint.has_tls() && Instant::now() >= end.min(began + retry.hedge_delay);
            if was_slow && connection.is_ok() {
                end = end.max(retry.deadline.min(Instant::now() + DIAL_TIMEOUT));
            }
            // This request may itself be the reason why a shared connection closes. So a retry gets a
            // connection of its own, where it cannot interrupt other calls again.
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
                    let checked = peer.filter(|_| !was_slow);
                    let hangs = pin!(retry.hangs(&self.endpoints.background, endpoint, &checked));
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
                Err(TransportError::Refused(error)) => return AttemptOutcome::Refused(error),
                Err(TransportError::NotSent(error)) => (error, false),
                Err(TransportError::MaybeSent(error)) => (error, true),
            };
            retry.failed(position, began, error, may_have_arrived);
            if !was_pooled || (may_have_arrived && request.is_not_retryable()) || Instant::now() >= end {
                return AttemptOutcome::Retry;
            }
        }
    }

    /// Sends a request that must not arrive twice, and therefore cannot be hedged. A node without a leader
    /// would keep it waiting, so if the call has other endpoints to try, this checks the node's health first,
    /// and returns a `no_leader` response without sending the request. Returns `None`, also without sending
    /// it, if another attempt may have had an effect.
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
