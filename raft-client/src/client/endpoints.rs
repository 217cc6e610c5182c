//! The endpoints of a client: those that it was given, those that it has learned, and which to try first.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use raft_common::network::tls::Connector;
use raft_common::system::background::Spawner;
use raft_fork::sync::{Mutex, RwLock};
use tokio::time::Instant;

use super::api_request::ApiRequest;
use super::connection::Endpoint;
use super::discovery::Discovery;
use super::error::ClientError;
use super::local_endpoint::LocalEndpoint;
use crate::client::Token;

/// How long the client considers the cluster slow. Meanwhile it hedges later, so that the cluster does not
/// get every request several times.
const SLOW_CLUSTER_PERIOD: Duration = Duration::from_secs(10);

/// How long calls must be cancelled without any response until the client prefers another endpoint. A write
/// that goes there can overtake a cancelled one that is still in transit.
const MIN_SILENCE: Duration = Duration::from_millis(50);

/// The endpoints, and which of them to try first.
#[derive(Debug)]
pub(super) struct Endpoints {
    /// The endpoints that the client was created with.
    pub(super) given: Vec<Arc<Endpoint>>,
    /// Other members of the cluster, as reported by a node. They let the client continue when all the given
    /// endpoints have left the cluster.
    learned: RwLock<Vec<Arc<Endpoint>>>,
    /// How to connect to the learned endpoints.
    pub(super) connector: Connector,
    /// The tokens for endpoints that have none of their own.
    tokens: Vec<Token>,
    preferred: AtomicUsize,
    /// The beginning of the first call that was cancelled since the last response.
    silent_since: Mutex<Option<Instant>>,
    /// Set if the first endpoint is on this host.
    pub(super) local: OnceLock<LocalEndpoint>,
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
            silent_since: Mutex::default(),
            local: OnceLock::new(),
            slow_until: Mutex::default(),
            discovery: Discovery::default(),
            background,
        }
    }

    /// The endpoint of a member that a node has reported. It gets a token only over TLS, because the user
    /// has not declared the network to it trusted.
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

    /// Sets the endpoint to try first, unless another call has replaced `current` meanwhile.
    pub(super) fn prefer_instead_of(&self, current: usize, position: usize) {
        let _ = self.preferred.compare_exchange(current, position, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Records that a call was cancelled. Returns whether the preferred endpoint may hang.
    pub(super) fn record_cancellation(&self, began: Instant) -> bool {
        let mut silent_since = self.silent_since.lock();
        let since = silent_since.unwrap_or(began).min(began);
        let may_hang = since.elapsed() >= MIN_SILENCE;
        *silent_since = if may_hang { None } else { Some(since) };
        may_hang
    }

    /// Records that a call got its response. A node without a leader still responds to stale reads.
    pub(super) fn record_response(&self, request: &ApiRequest<'_>) {
        self.silent_since.lock().take_if(|_| !request.is_stale_read());
    }

    /// The endpoint with this address.
    pub(super) fn known(&self, address: &str) -> Option<Arc<Endpoint>> {
        self.all().into_iter().find(|endpoint| endpoint.address == address)
    }

    /// The position of an address.
    pub(super) fn position(&self, address: &str) -> Option<usize> {
        self.all().iter().position(|endpoint| endpoint.address == address)
    }

    /// Whether [`Endpoints::mark_cluster_slow`] was called recently.
    pub(super) fn is_cluster_slow(&self) -> bool {
        self.slow_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Records that a hedged call got its response from an earlier attempt after all. The other endpoints
    /// were no faster, so the whole cluster is probably slow, and hedging only adds to its load.
    pub(super) fn mark_cluster_slow(&self) {
        *self.slow_until.lock() = Some(Instant::now() + SLOW_CLUSTER_PERIOD);
    }
}
