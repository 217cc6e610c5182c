//! Sends a request to one endpoint after another until one answers it or the deadline passes.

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

use super::ask::{Ask, Once};
use super::connection::{Answer, Endpoint, Lost};
use super::error::{ClientError, EndpointFailure};
use super::journey::{Journey, Pause, Place};
use super::silence::noticing;
use crate::api::protocol::{PROBLEM_TYPE, SESSION_EXPIRED};
use crate::client::Token;
use crate::network::tls::Connector;

/// How long the client is patient after an endpoint that seemed silent has answered. So a slow cluster does
/// not get all requests several times.
const PATIENT: Duration = Duration::from_secs(10);

/// The result of one attempt.
enum Attempt {
    Answered(Answer),
    /// Another endpoint, or a later attempt, may succeed.
    Again,
    /// The answer did not come from a node. Another endpoint may be one.
    Stranger(ClientError),
    /// The write's session is unknown. This attempt had no effect.
    SessionExpired(String),
    /// No endpoint will accept the request. This attempt had no effect.
    Refused(ClientError),
}

/// The result of a call that was answered.
pub(super) enum Arrival {
    Answer(Answer),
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
        if status == 412 {
            let current = current.map_or_else(|| "null".to_owned(), |current| current.get().to_owned());
            return ClientError::ConditionFailed { detail, current };
        }
        if status == 401 {
            detail = endpoint.unauthorized();
        }
        ClientError::Problem { code, status, detail }
    }
}

/// The endpoints, and which of them to ask first.
#[derive(Debug)]
pub(super) struct Endpoints {
    /// The endpoints that the client was created with.
    pub(super) given: Vec<Arc<Endpoint>>,
    /// Other members of the cluster, as reported by a node. They let the client continue when all the given
    /// endpoints have left the cluster. Each [twin](Endpoints::twin) has a list with its own connections.
    learned: Arc<RwLock<Vec<Vec<Arc<Endpoint>>>>>,
    /// The position of this client's list in `learned`.
    own: usize,
    /// How to connect to those.
    pub(super) connector: Connector,
    /// The tokens for endpoints that have none of their own.
    tokens: Vec<Token>,
    preferred: AtomicUsize,
    /// Until when the client is patient with silent endpoints.
    patient_until: Mutex<Option<Instant>>,
}

impl Endpoints {
    /// The maximum number of endpoints to learn.
    const MAX_LEARNED: usize = 64;

    pub(super) fn new(mut given: Vec<Endpoint>, connector: Connector, mut tokens: Vec<Token>) -> Endpoints {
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
            learned: Arc::new(RwLock::new(vec![Vec::new()])),
            own: 0,
            connector,
            tokens,
            preferred: AtomicUsize::new(0),
            patient_until: Mutex::default(),
        }
    }

    /// Returns the same endpoints without the connections, for another runtime. Each of the two knows the
    /// members that the other one learns.
    pub(super) fn twin(&self) -> Endpoints {
        let unconnected = |all: &[Arc<Endpoint>]| all.iter().map(|one| Arc::new(one.unconnected())).collect();
        let mut learned = self.learned.write();
        let list = unconnected(&learned[self.own]);
        learned.push(list);
        Endpoints {
            given: unconnected(&self.given),
            learned: Arc::clone(&self.learned),
            own: learned.len() - 1,
            connector: self.connector.clone(),
            tokens: self.tokens.clone(),
            preferred: AtomicUsize::new(self.preferred()),
            patient_until: Mutex::default(),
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
        self.given.iter().chain(&self.learned.read()[self.own]).cloned().collect()
    }

    /// Replaces the learned endpoints by the members that a node has reported.
    pub(super) fn learn<'a>(&self, members: impl Iterator<Item = &'a str>) {
        let is_given = |address: &str| self.given.iter().any(|endpoint| endpoint.address == address);
        let members: Vec<_> = members.filter(|address| !is_given(address)).take(Self::MAX_LEARNED).collect();
        // Skip invalid addresses, and nodes that would refuse the client because it sends no token.
        let usable = |endpoint: &Endpoint| endpoint.tokens.is_empty() == self.tokens.is_empty();
        for learned in &mut *self.learned.write() {
            let known = std::mem::take(learned);
            for address in &members {
                match known.iter().find(|endpoint| endpoint.address == *address) {
                    Some(endpoint) => learned.push(Arc::clone(endpoint)),
                    None => learned.extend(self.reported(address).ok().filter(usable).map(Arc::new)),
                }
            }
        }
    }

    /// The position of the endpoint to ask first.
    pub(super) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// Sets the endpoint to ask first.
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

    /// Whether an endpoint that seemed silent has answered lately.
    pub(super) fn is_patient(&self) -> bool {
        self.patient_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Tries one endpoint after another, the preferred one first, until one answers or the deadline passes.
    /// While one is silent, the next ones are asked, too.
    pub(super) async fn call(&self, ask: &Ask<'_>, journey: &Journey) -> Result<Arrival, ClientError> {
        let call = Call { endpoints: self, preferred: self.preferred(), ask, journey };
        let waiting = Waiting(call);
        let done = call.run().await;
        if !matches!(done, Err(ClientError::Timeout { .. } | ClientError::Unreachable { .. })) {
            std::mem::forget(waiting);
        }
        done
    }
}

#[derive(Clone, Copy)]
struct Call<'a> {
    endpoints: &'a Endpoints,
    /// The endpoint to ask first.
    preferred: usize,
    ask: &'a Ask<'a>,
    journey: &'a Journey,
}

/// The attempts under way, with the positions of their endpoints.
type Attempts<'a> = FuturesUnordered<Pin<Box<dyn Future<Output = (usize, Attempt)> + Send + 'a>>>;

impl Call<'_> {
    /// Asks the preferred endpoint, which usually answers. If it does not, goes on with the others.
    async fn run(&self) -> Result<Arrival, ClientError> {
        let journey = self.journey;
        if journey.left().is_zero() {
            return Err(journey.expired(self.ask.once.is_some()));
        }
        let position = self.preferred % journey.endpoints.len();
        let mut attempt = pin!(self.attempt(journey.begin(position)));
        let done = poll_fn(|context| match attempt.as_mut().poll(context) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending if journey.has_fallen_silent() => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        });
        let silent = match done.await {
            None => Some(attempt),
            Some(done) => match self.settle(position, done) {
                Some(done) => return done,
                None => None,
            },
        };
        Box::pin(self.go_on(position, silent)).await
    }

    /// Tries one endpoint after another, beginning behind `first`, where an attempt may still be under way.
    async fn go_on(
        &self,
        first: usize,
        silent: Option<impl Future<Output = Attempt> + Send>,
    ) -> Result<Arrival, ClientError> {
        let journey = self.journey;
        let count = self.journey.endpoints.len();
        let mut attempts = Attempts::new();
        if let Some(attempt) = silent {
            attempts.push(Box::pin(async move { (first, attempt.await) }));
        }
        let mut pause = Pause::default();
        let mut step = 1;
        while !journey.left().is_zero() {
            let (newest, until) = if step < count {
                let position = (first + step) % count;
                step += 1;
                if !journey.has_room(position) {
                    continue;
                }
                let attempt = self.attempt(journey.begin(position));
                attempts.push(Box::pin(async move { (position, attempt.await) }));
                (Some(position), journey.deadline)
            } else {
                step = 0;
                (None, journey.deadline.min(Instant::now() + pause.next()))
            };
            if let Some(done) = self.wait(&mut attempts, newest, until).await {
                return done;
            }
        }
        Err(journey.expired(self.ask.once.is_some()))
    }

    /// Waits for the attempts under way. Returns `None` when it is time for another one: the newest has
    /// failed or is silent, or this time has come.
    async fn wait(
        &self,
        attempts: &mut Attempts<'_>,
        newest: Option<usize>,
        until: Instant,
    ) -> Option<Result<Arrival, ClientError>> {
        let mut until = pin!(sleep_until(until));
        loop {
            let silence = poll_fn(|_| match self.journey.has_fallen_silent() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            });
            tokio::select! {
                biased;
                Some((position, done)) = attempts.next() => {
                    let is_newest = newest == Some(position);
                    if let Some(done) = self.settle(position, done) {
                        if !is_newest {
                            *self.endpoints.patient_until.lock() = Some(Instant::now() + PATIENT);
                        }
                        return Some(done);
                    }
                    if is_newest {
                        return None;
                    }
                }
                () = silence, if newest.is_some() => return None,
                () = &mut until => return None,
            }
        }
    }

    /// Returns the result of the call if this attempt settles it.
    fn settle(&self, position: usize, attempt: Attempt) -> Option<Result<Arrival, ClientError>> {
        let Call { endpoints, preferred, ask, journey } = *self;
        // A refusal says nothing about other attempts, which may have had an effect.
        let before = journey.maybe_happened()
            && matches!(ask.once, Some(Once::Ticket(_) | Once::Headers(_) | Once::Alone));
        let refused = |error: ClientError| match before && !is_outcome(&error, ask) {
            true => ClientError::Unknown { detail: error.to_string() },
            false => error,
        };
        match attempt {
            Attempt::Answered(answer) => {
                if position != preferred % journey.endpoints.len() {
                    endpoints.prefer(position);
                }
                Some(Ok(Arrival::Answer(answer)))
            }
            Attempt::SessionExpired(detail) if before => Some(Err(ClientError::Unknown { detail })),
            Attempt::SessionExpired(_) => Some(Ok(Arrival::SessionExpired)),
            Attempt::Refused(error) => Some(Err(refused(error))),
            Attempt::Stranger(error) if journey.are_all_strangers(position) => Some(Err(refused(error))),
            Attempt::Again if before && ask.is_alone() => Some(Err(journey.expired(true))),
            Attempt::Again | Attempt::Stranger(_) => None,
        }
    }

    /// Sends the request to one endpoint. If a kept connection turns out to be closed, it tries again with
    /// another one. Tells the journey if the endpoint is silent.
    async fn attempt(&self, place: Place<'_>) -> Attempt {
        let Call { ask, journey, .. } = *self;
        let position = place.position;
        let endpoint = &*journey.endpoints[position];
        let end = journey.attempt_end();
        let _under_way = endpoint.begin();
        let mut may_share = ask.may_share();
        loop {
            let began = Instant::now();
            let was_kept = endpoint.is_connected();
            let way = {
                let way = pin!(endpoint.way(ask, may_share, end));
                let late = pin!(sleep(journey.head_start));
                noticing(way, late, || journey.fall_silent()).await
            };
            // If this request is what ends the connection, it does so only once.
            may_share = false;
            let result = match way {
                Err(lost) => Err(lost),
                Ok(way) if ask.is_alone() => {
                    let _turn = Box::pin(journey.turn.lock()).await;
                    if journey.maybe_happened() {
                        return Attempt::Again;
                    }
                    let _sent = journey.send();
                    Box::pin(way.exchange(endpoint, ask, end)).await
                }
                Ok(way) => {
                    let _sent = journey.send();
                    let peer = way.peer();
                    let answering = pin!(way.exchange(endpoint, ask, end));
                    let hangs = pin!(journey.hangs(endpoint, &peer));
                    let notice = || {
                        endpoint.avoid(peer);
                        journey.fall_silent();
                    };
                    noticing(answering, hangs, notice).await
                }
            };
            let (error, may_have_arrived) = match result {
                Ok(answer) => return judge(endpoint, answer, position, ask, journey),
                Err(Lost::Stranger(detail)) => {
                    journey.failed(position, began, detail.clone(), false);
                    return Attempt::Stranger(endpoint.stranger(detail));
                }
                Err(Lost::NotSent(error)) => (error, false),
                Err(Lost::OnTheWay(error)) => (error, true),
            };
            journey.failed(position, began, error, may_have_arrived);
            if !was_kept || (may_have_arrived && ask.is_alone()) || Instant::now() >= end {
                return Attempt::Again;
            }
        }
    }
}

/// Notices when a call ends without an answer or is cancelled. A caller with little time may never learn that
/// an endpoint hangs, so the next call begins with another one.
struct Waiting<'a>(Call<'a>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Call { endpoints, preferred, journey, .. } = self.0;
        let next = journey.latest() + 1;
        // Another call may have chosen an endpoint meanwhile.
        let _ = endpoints.preferred.compare_exchange(preferred, next, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Whether an error is the outcome of a write, and so of all its attempts: the cluster remembers it under the
/// write's number.
fn is_outcome(error: &ClientError, ask: &Ask<'_>) -> bool {
    let is_remembered = match error {
        ClientError::ConditionFailed { .. } => true,
        ClientError::Problem { code, .. } => code == "lease_not_found",
        _ => false,
    };
    is_remembered && matches!(ask.once, Some(Once::Ticket(_) | Once::Headers(_)))
}

/// Sends a request to one endpoint, without repeating it.
pub(super) async fn ask_once(
    endpoint: &Endpoint,
    ask: &Ask<'_>,
    timeout: Duration,
) -> Result<Answer, ClientError> {
    let end = Instant::now() + timeout;
    match endpoint.exchange(ask, end).await {
        Ok(answer) if answer.status < 300 => Ok(answer),
        Ok(answer) => Err(refusal(endpoint, &answer)?),
        Err(lost) => Err(endpoint.lost(lost)),
    }
}

/// Converts a node's problem document into an error.
pub(super) fn refusal(endpoint: &Endpoint, answer: &Answer) -> Result<ClientError, ClientError> {
    let problem = problem(endpoint, answer)?;
    Ok(match problem.code.as_str() {
        "no_leader" => ClientError::NoLeader { detail: problem.detail },
        _ => problem.refusal(answer.status, endpoint),
    })
}

impl Endpoint {
    /// Why the node answers 401, and what to do.
    pub(super) fn unauthorized(&self) -> String {
        let address = &self.address;
        if self.tokens.is_empty() {
            format!("{address} requires a token: set RAFT_TOKEN, or name a file in RAFT_TOKEN_FILE")
        } else {
            format!("{address} does not accept the token: it was revoked, or is for another cluster")
        }
    }

    /// The error of a call that something else than a node answered.
    fn stranger(&self, detail: String) -> ClientError {
        ClientError::Protocol { endpoint: self.address.clone(), detail }
    }

    /// The error of a read that only this endpoint could answer.
    pub(super) fn lost(&self, lost: Lost) -> ClientError {
        let failed = |error| vec![EndpointFailure { endpoint: self.address.clone(), error }];
        match lost {
            Lost::Stranger(detail) => self.stranger(detail),
            Lost::NotSent(error) => ClientError::Unreachable { failures: failed(error) },
            Lost::OnTheWay(error) => ClientError::Timeout { maybe_happened: false, failures: failed(error) },
        }
    }
}

fn problem(endpoint: &Endpoint, answer: &Answer) -> Result<Problem, ClientError> {
    let problem = serde_json::from_slice(&answer.body).ok();
    let is_nodes = |problem: &Problem| problem.kind.strip_prefix(PROBLEM_TYPE) == Some(&problem.code);
    problem.filter(is_nodes).ok_or_else(|| ClientError::Protocol {
        endpoint: endpoint.address.clone(),
        detail: format!("it answered with status {} and no problem document of a node's", answer.status),
    })
}

fn judge(endpoint: &Endpoint, answer: Answer, position: usize, ask: &Ask<'_>, journey: &Journey) -> Attempt {
    if answer.status < 300 {
        return Attempt::Answered(answer);
    }
    let problem = match problem(endpoint, &answer) {
        Ok(problem) => problem,
        Err(error) => return judge_stranger(error, answer.status, position, journey),
    };
    match answer.status {
        409 if matches!(ask.once, Some(Once::Ticket(_)))
            && problem.reason.as_deref() == Some(SESSION_EXPIRED) =>
        {
            Attempt::SessionExpired(problem.detail)
        }
        429 | 502..=504 => {
            // Only these two errors leave open whether the write happened or may still happen.
            let maybe_happened = answer.status == 504 || problem.code == "failed";
            journey.no_leader((problem.code == "no_leader").then(|| problem.detail.clone()));
            journey.put_off(position, problem.detail, maybe_happened);
            Attempt::Again
        }
        status => Attempt::Refused(problem.refusal(status, endpoint)),
    }
}

/// Handles an error that did not come from a node, but from a proxy or another service.
fn judge_stranger(error: ClientError, status: u16, position: usize, journey: &Journey) -> Attempt {
    // A proxy may have forwarded the request before it lost the node or the answer.
    journey.put_off(position, format!("status {status}, and not from a node"), status >= 500);
    match status {
        429 | 502..=504 => Attempt::Again,
        _ => Attempt::Stranger(error),
    }
}
