//! The progress of a call, which may wait for several endpoints at the same time.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::call::Endpoints;
use super::connection::Endpoint;
use super::error::{ClientError, EndpointFailure};
use crate::system::under_way::UnderWay;

/// An attempt gets at least this much time, if there is as much left.
const LEAST_ATTEMPT: Duration = Duration::from_millis(500);
/// With less time than this for an attempt, an earlier failure of the endpoint says more.
const ENOUGH: Duration = Duration::from_millis(500);
/// How long an endpoint may be silent until others are asked, too. With a short limit it is less, so that all
/// are asked in the first half of it.
const HEAD_STARTS: RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_millis(250);
/// The same after an endpoint that seemed silent has answered.
const PATIENT: Duration = Duration::from_secs(1);
/// The longest pause between rounds of attempts.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// The progress of a call.
#[derive(Debug)]
pub(super) struct Journey {
    pub(super) deadline: Instant,
    /// How long an endpoint may be silent until others are asked, too.
    pub(super) head_start: Duration,
    /// The endpoints to try: those that were known when the call began.
    pub(super) endpoints: Vec<Arc<Endpoint>>,
    /// The attempts whose request may be on the way.
    pub(super) on_the_way: AtomicUsize,
    /// Held while a request is sent that must not be sent twice.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Whether an endpoint has fallen silent since the last attempt began.
    is_silent: AtomicBool,
    notes: Mutex<Notes>,
}

#[derive(Debug)]
struct Notes {
    /// Whether an attempt that is over may have had an effect.
    maybe_happened: bool,
    /// The last reason from a node without a leader.
    no_leader: Option<String>,
    /// The endpoint that was asked last.
    latest: usize,
    endpoints: Vec<Note>,
}

/// What a call knows about an endpoint.
#[derive(Clone, Debug, Default)]
struct Note {
    /// The attempts that wait for it.
    waiting: usize,
    /// Whether something else than a node has answered.
    is_stranger: bool,
    /// Its last failure.
    failure: Option<Failure>,
}

#[derive(Clone, Debug)]
struct Failure {
    error: String,
    /// Whether the endpoint may have received the request.
    reached: bool,
}

/// An attempt that waits for an endpoint until this is dropped.
pub(super) struct Place<'a> {
    journey: &'a Journey,
    pub(super) position: usize,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.journey.notes.lock().endpoints[self.position].waiting -= 1;
    }
}

impl Journey {
    pub(super) fn new(endpoints: &Endpoints, timeout: Duration) -> Journey {
        let is_patient = endpoints.is_patient();
        let endpoints = endpoints.all();
        let share = timeout / u32::try_from(2 * endpoints.len()).unwrap_or(u32::MAX);
        let head_start =
            if is_patient { PATIENT } else { share.clamp(*HEAD_STARTS.start(), *HEAD_STARTS.end()) };
        Journey::over(endpoints, Instant::now() + timeout, head_start)
    }

    fn over(endpoints: Vec<Arc<Endpoint>>, deadline: Instant, head_start: Duration) -> Journey {
        let notes = vec![Note::default(); endpoints.len()];
        let notes = Notes { maybe_happened: false, no_leader: None, latest: 0, endpoints: notes };
        let on_the_way = AtomicUsize::new(0);
        let turn = tokio::sync::Mutex::default();
        let notes = Mutex::new(notes);
        let is_silent = AtomicBool::new(false);
        Journey { deadline, head_start, endpoints, on_the_way, turn, is_silent, notes }
    }

    /// The state for another call with the same deadline.
    pub(super) fn fresh(&self) -> Journey {
        Journey::over(self.endpoints.clone(), self.deadline, self.head_start)
    }

    pub(super) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// The time limit of an attempt that begins now. If there are other endpoints to try, the attempt gets
    /// half of the remaining time, in case the node answers but cannot do its work.
    pub(super) fn attempt_end(&self) -> Instant {
        let left = self.left();
        if self.endpoints.len() == 1 {
            return self.deadline;
        }
        Instant::now() + (left / 2).max(LEAST_ATTEMPT.min(left))
    }

    /// Whether another attempt may begin there: no more than the host has addresses wait for an endpoint.
    pub(super) fn has_room(&self, position: usize) -> bool {
        self.notes.lock().endpoints[position].waiting < self.endpoints[position].addresses()
    }

    /// Begins an attempt.
    pub(super) fn begin(&self, position: usize) -> Place<'_> {
        self.is_silent.store(false, Ordering::Relaxed);
        let mut notes = self.notes.lock();
        notes.endpoints[position].waiting += 1;
        notes.latest = position;
        Place { journey: self, position }
    }

    /// Notes that the endpoint of an attempt is silent.
    pub(super) fn fall_silent(&self) {
        self.is_silent.store(true, Ordering::Relaxed);
    }

    /// Whether an endpoint has fallen silent since the last question.
    pub(super) fn has_fallen_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed) && self.is_silent.swap(false, Ordering::Relaxed)
    }

    /// Notes that no node answered at this endpoint. Returns whether that is so for all endpoints.
    pub(super) fn are_all_strangers(&self, position: usize) -> bool {
        let mut notes = self.notes.lock();
        notes.endpoints[position].is_stranger = true;
        notes.endpoints.iter().all(|note| note.is_stranger)
    }

    /// The endpoint that was asked last.
    pub(super) fn latest(&self) -> usize {
        self.notes.lock().latest
    }

    /// Returns once the node at `peer` does not answer, and it helps to ask elsewhere.
    pub(super) async fn hangs(&self, endpoint: &Endpoint, peer: &Option<SocketAddr>) {
        sleep(self.head_start / 2).await;
        match peer {
            Some(peer) if self.endpoints.len() > 1 || endpoint.addresses() > 1 => {
                Box::pin(endpoint.falls_silent(*peer, self.head_start / 2)).await;
            }
            _ => std::future::pending().await,
        }
    }

    /// Whether the call may have had an effect, or may still have one.
    pub(super) fn maybe_happened(&self) -> bool {
        self.notes.lock().maybe_happened || self.on_the_way.load(Ordering::Relaxed) > 0
    }

    /// Counts an attempt whose request may be on the way.
    pub(super) fn send(&self) -> UnderWay<'_> {
        UnderWay::begin(&self.on_the_way)
    }

    /// Records why an attempt that began at this time failed. If the call had little time left for it, an
    /// earlier failure says more.
    pub(super) fn failed(&self, position: usize, began: Instant, error: String, may_have_arrived: bool) {
        let had_time = began + ENOUGH <= self.deadline || Instant::now() < self.deadline;
        let mut notes = self.notes.lock();
        notes.maybe_happened |= may_have_arrived;
        match &mut notes.endpoints[position].failure {
            Some(earlier) if !had_time => earlier.reached |= may_have_arrived,
            failure => *failure = Some(Failure { error, reached: may_have_arrived }),
        }
    }

    /// Records an answer that another endpoint, or a later attempt, may improve.
    pub(super) fn put_off(&self, position: usize, error: String, maybe_happened: bool) {
        let mut notes = self.notes.lock();
        notes.maybe_happened |= maybe_happened;
        notes.endpoints[position].failure = Some(Failure { error, reached: true });
    }

    /// Records what a node without a leader says. `None` if the last node that answered had one.
    pub(super) fn no_leader(&self, detail: Option<String>) {
        self.notes.lock().no_leader = detail;
    }

    /// The error of a call whose deadline has passed.
    pub(super) fn expired(&self, is_write: bool) -> ClientError {
        let maybe_happened = self.maybe_happened() && is_write;
        let mut notes = self.notes.lock();
        let mut reached = self.on_the_way.load(Ordering::Relaxed) > 0;
        let mut failures = Vec::new();
        for (endpoint, note) in std::iter::zip(&self.endpoints, &mut notes.endpoints) {
            let error = match note.failure.take() {
                Some(failure) => {
                    reached |= failure.reached;
                    failure.error
                }
                None if note.waiting > 0 => "no answer in time".to_owned(),
                None => continue,
            };
            failures.push(EndpointFailure { endpoint: endpoint.address.clone(), error });
        }
        match notes.no_leader.take() {
            _ if maybe_happened => ClientError::Timeout { maybe_happened, failures },
            Some(detail) => ClientError::NoLeader { detail },
            None if reached || failures.is_empty() => ClientError::Timeout { maybe_happened, failures },
            None => ClientError::Unreachable { failures },
        }
    }
}

/// Random pauses between rounds, which become longer. So clients that lost the same node do not all return at
/// once.
#[derive(Debug, Default)]
pub(super) struct Pause {
    rounds: u32,
}

impl Pause {
    pub(super) fn next(&mut self) -> Duration {
        self.rounds = (self.rounds + 1).min(16);
        let most = (Duration::from_millis(10) * (1 << self.rounds)).min(LONGEST_PAUSE);
        // Without random numbers, all clients pause for the same time. That is slower, but not wrong.
        let share = getrandom::u32().unwrap_or(u32::MAX) % 1000;
        most / 2 + most * share / 2000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_bound() {
        let mut pause = Pause::default();
        for round in 1..20_u32 {
            let most = Duration::from_millis(10 << round.min(16)).min(LONGEST_PAUSE);
            let next = pause.next();
            assert!(next >= most / 2 && next <= most, "round {round}: {next:?}");
        }
    }
}
