//! The retry state of a call, which may have hedged attempts at several endpoints at the same time.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use raft_common::long_poll::Hold;
use raft_common::system::background::Spawner;
use raft_common::system::in_flight::InFlightGuard;
use raft_common::system::with_jitter;
use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::connection::Endpoint;
use super::endpoints::Endpoints;
use super::error::{ClientError, EndpointFailure};
use super::local_endpoint::LocalEndpoint;

/// An attempt gets at least this much time, if there is as much left.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// If an attempt had less time than this, its timeout says little about the endpoint. The call's error then
/// reports the endpoint's earlier failure instead.
const MIN_CONCLUSIVE_ATTEMPT: Duration = Duration::from_millis(500);
/// The bounds of the hedge delay. Within them, the delay is chosen so that a call tries all endpoints in the
/// first half of its timeout.
const HEDGE_DELAYS: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_millis(250);
/// The hedge delay while the whole cluster seems slow: see [`Endpoints::mark_cluster_slow`].
const SLOW_CLUSTER_HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The longest pause between rounds of attempts.
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// The deadline of a call, and the results of its attempts.
#[derive(Debug)]
pub(super) struct RetryState {
    pub(super) deadline: Instant,
    /// How long an endpoint may stall until others are tried, too.
    pub(super) hedge_delay: Duration,
    /// See `ApiRequest::hold`.
    hold: Option<Hold>,
    /// The endpoints to try: those that were known when the call began.
    pub(super) endpoints: Vec<Arc<Endpoint>>,
    /// Whether the client has a [`LocalEndpoint`].
    has_local: bool,
    /// The attempts whose request may be in flight.
    pub(super) in_flight: AtomicUsize,
    /// Held while a request is sent that must not be sent twice.
    pub(super) send_lock: tokio::sync::Mutex<()>,
    /// Whether an endpoint has stalled since the last attempt began.
    is_stalled: AtomicBool,
    log: Mutex<AttemptLog>,
}

#[derive(Debug, Default)]
struct AttemptLog {
    /// Whether an attempt that is over may have had an effect.
    maybe_happened: bool,
    /// See [`RetryState::set_rejection`].
    rejection: Option<ClientError>,
    /// The endpoint that was tried last.
    latest: usize,
    endpoints: Vec<EndpointAttempts>,
}

/// What a call knows about an endpoint.
#[derive(Clone, Debug, Default)]
struct EndpointAttempts {
    /// The number of attempts that are waiting for this endpoint.
    waiting: usize,
    /// Whether a response came from something other than a node.
    is_not_a_node: bool,
    /// Whether its node has halted the call's object, and does not expect to heal it.
    is_halted: bool,
    /// Its last failure.
    failure: Option<AttemptFailure>,
}

#[derive(Clone, Debug)]
struct AttemptFailure {
    error: String,
    /// Whether the endpoint may have received the request.
    reached: bool,
}

/// An attempt that waits for an endpoint until this is dropped.
pub(super) struct AttemptSlot<'a> {
    retry: &'a RetryState,
    pub(super) position: usize,
}

impl Drop for AttemptSlot<'_> {
    fn drop(&mut self) {
        self.retry.log.lock().endpoints[self.position].waiting -= 1;
    }
}

impl RetryState {
    pub(super) fn new(endpoints: &Endpoints, timeout: Duration) -> RetryState {
        let is_cluster_slow = endpoints.is_cluster_slow();
        let has_local = endpoints.local.get().is_some();
        let endpoints = endpoints.all();
        let share = timeout / u32::try_from(2 * endpoints.len()).unwrap_or(u32::MAX);
        let hedge_delay = if is_cluster_slow {
            SLOW_CLUSTER_HEDGE_DELAY
        } else {
            share.clamp(*HEDGE_DELAYS.start(), *HEDGE_DELAYS.end())
        };
        let attempts = vec![EndpointAttempts::default(); endpoints.len()];
        RetryState {
            deadline: Instant::now() + timeout,
            hedge_delay,
            hold: None,
            endpoints,
            has_local,
            in_flight: AtomicUsize::new(0),
            send_lock: tokio::sync::Mutex::default(),
            is_stalled: AtomicBool::new(false),
            log: Mutex::new(AttemptLog { endpoints: attempts, ..AttemptLog::default() }),
        }
    }

    /// Adds the time for which a node may hold the request.
    pub(super) fn holding(self, hold: Option<Hold>) -> RetryState {
        RetryState { deadline: self.deadline + hold.map_or_default(Hold::left), hold, ..self }
    }

    /// Continues a write that may have had an effect.
    pub(super) fn after_unknown_outcome(self) -> RetryState {
        self.log.lock().maybe_happened = true;
        self
    }

    /// Starts with the failures of an earlier call, in case this one has too little time to learn its own.
    pub(super) fn inherit_failures(&self, earlier: &RetryState) {
        let mut log = self.log.lock();
        let known = earlier.log.lock();
        log.rejection.clone_from(&known.rejection);
        for (position, (own, other)) in std::iter::zip(&self.endpoints, &earlier.endpoints).enumerate() {
            if Arc::ptr_eq(own, other) {
                log.endpoints[position].failure.clone_from(&known.endpoints[position].failure);
            }
        }
    }

    /// Whether this endpoint is the node on the client's own host.
    pub(super) fn is_local(&self, position: usize) -> bool {
        self.has_local && position == LocalEndpoint::POSITION
    }

    pub(super) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// The time limit of an attempt that begins now. If there are other endpoints to try, the attempt gets
    /// half of the remaining time, in case the node responds but cannot do its work.
    pub(super) fn attempt_end(&self) -> Instant {
        let hold = self.hold.map_or_default(Hold::left);
        let left = self.left().saturating_sub(hold);
        if self.endpoints.len() == 1 {
            return self.deadline;
        }
        self.deadline.min(Instant::now() + hold + (left / 2).max(MIN_ATTEMPT_TIMEOUT.min(left)))
    }

    /// Whether another attempt may begin at this endpoint. A call may have one waiting attempt for each IP
    /// address of the endpoint's host, because each address can be another node.
    pub(super) fn has_capacity(&self, position: usize) -> bool {
        self.log.lock().endpoints[position].waiting < self.endpoints[position].addresses()
    }

    /// Begins an attempt.
    pub(super) fn begin(&self, position: usize) -> AttemptSlot<'_> {
        self.is_stalled.store(false, Ordering::Relaxed);
        let mut log = self.log.lock();
        log.endpoints[position].waiting += 1;
        log.latest = position;
        AttemptSlot { retry: self, position }
    }

    /// Records that the endpoint of an attempt has stalled.
    pub(super) fn mark_stalled(&self) {
        self.is_stalled.store(true, Ordering::Relaxed);
    }

    /// Whether an endpoint has stalled since the last call of this function.
    pub(super) fn take_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed) && self.is_stalled.swap(false, Ordering::Relaxed)
    }

    /// Records that no node responded at this endpoint. Returns whether that is so for all endpoints.
    pub(super) fn mark_not_a_node(&self, position: usize) -> bool {
        let mut log = self.log.lock();
        log.endpoints[position].is_not_a_node = true;
        log.endpoints.iter().all(|attempts| attempts.is_not_a_node)
    }

    /// Records whether the call's object is halted at this endpoint, with no prospect of healing. Returns
    /// true if it is halted at every endpoint that the call can reach, so that retrying is pointless.
    pub(super) fn mark_halted(&self, position: usize, is_halted: bool) -> bool {
        let mut log = self.log.lock();
        log.endpoints[position].is_halted = is_halted;
        let is_unreachable = |it: &EndpointAttempts| it.failure.as_ref().is_some_and(|last| !last.reached);
        is_halted && log.endpoints.iter().all(|attempts| attempts.is_halted || is_unreachable(attempts))
    }

    /// The endpoint that was tried last.
    pub(super) fn latest(&self) -> usize {
        self.log.lock().latest
    }

    /// Whether the call can try another endpoint, or another address of this one.
    pub(super) fn has_alternative_to(&self, endpoint: &Endpoint) -> bool {
        self.endpoints.len() > 1 || endpoint.addresses() > 1
    }

    /// Returns once the node at `peer` fails its health checks, so that the call should be hedged. Never
    /// returns if `peer` is `None`, or if the call has no other endpoint or address to try.
    pub(super) async fn hangs(
        &self,
        background: &Spawner,
        endpoint: &Arc<Endpoint>,
        peer: &Option<SocketAddr>,
    ) {
        sleep(self.hold.map_or_default(Hold::left) + self.hedge_delay / 2).await;
        match peer {
            Some(peer) if self.has_alternative_to(endpoint) => {
                Box::pin(endpoint.wait_until_unhealthy(background, *peer, self.hedge_delay / 2)).await;
            }
            _ => std::future::pending().await,
        }
    }

    /// Whether the call may have had an effect, or may still have one.
    pub(super) fn maybe_happened(&self) -> bool {
        self.log.lock().maybe_happened || self.in_flight.load(Ordering::Relaxed) > 0
    }

    /// Counts an attempt whose request may be in flight.
    pub(super) fn send(&self) -> InFlightGuard<'_> {
        InFlightGuard::begin(&self.in_flight)
    }

    /// Records why an attempt that began at this time failed. If the call had little time left for it, an
    /// earlier failure is more informative.
    pub(super) fn failed(&self, position: usize, began: Instant, error: String, may_have_arrived: bool) {
        let had_time = began + MIN_CONCLUSIVE_ATTEMPT <= self.deadline || Instant::now() < self.deadline;
        let mut log = self.log.lock();
        log.maybe_happened |= may_have_arrived;
        match &mut log.endpoints[position].failure {
            Some(earlier) if !had_time => earlier.reached |= may_have_arrived,
            failure => *failure = Some(AttemptFailure { error, reached: may_have_arrived }),
        }
    }

    /// Records a retryable error response.
    pub(super) fn record_retryable(&self, position: usize, error: String, maybe_happened: bool) {
        let mut log = self.log.lock();
        log.maybe_happened |= maybe_happened;
        log.endpoints[position].failure = Some(AttemptFailure { error, reached: true });
    }

    /// Records the error of the last node that responded, if it is more informative than a timeout.
    pub(super) fn set_rejection(&self, rejection: Option<ClientError>) {
        self.log.lock().rejection = rejection;
    }

    /// The error of a call whose deadline has passed.
    pub(super) fn expired(&self, is_write: bool) -> ClientError {
        let maybe_happened = self.maybe_happened() && is_write;
        let log = self.log.lock();
        let mut reached = self.in_flight.load(Ordering::Relaxed) > 0;
        let mut failures = Vec::new();
        for (endpoint, attempts) in std::iter::zip(&self.endpoints, &log.endpoints) {
            let error = match attempts.failure.clone() {
                Some(failure) => {
                    reached |= failure.reached;
                    failure.error
                }
                None if attempts.waiting > 0 => "no response".to_owned(),
                None => continue,
            };
            failures.push(EndpointFailure::new(&endpoint.address, error));
        }
        match log.rejection.clone() {
            _ if maybe_happened => ClientError::Timeout { maybe_happened, failures },
            Some(rejection) => rejection,
            None if reached || failures.is_empty() => ClientError::Timeout { maybe_happened, failures },
            None => ClientError::Unreachable { failures },
        }
    }
}

/// Exponential backoff with jitter, so that clients that lost the same node do not all return at once.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    rounds: u32,
}

impl Backoff {
    pub(super) fn next(&mut self) -> Duration {
        self.rounds = (self.rounds + 1).min(16);
        with_jitter((Duration::from_millis(10) * (1 << self.rounds)).min(MAX_BACKOFF))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_a_bound() {
        let mut backoff = Backoff::default();
        for round in 1..20_u32 {
            let max = Duration::from_millis(10 << round.min(16)).min(MAX_BACKOFF);
            let next = backoff.next();
            assert!(next >= max / 2 && next <= max, "round {round}: {next:?}");
        }
    }
}
