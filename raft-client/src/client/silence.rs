//! Notices nodes that do not answer. A slow node is something else: to send its requests to others, too,
//! would only make a slow cluster slower.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::ask::Ask;
use super::connection::Endpoint;

/// The longest pause between two checks of a node that a call waits for.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// What the client knows about the addresses of an endpoint.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// The last check. Held during a check.
    pulse: tokio::sync::Mutex<Option<Pulse>>,
    /// The addresses that did not answer, the latest last.
    silent: Mutex<Vec<SocketAddr>>,
    /// How many addresses the host has.
    addresses: AtomicUsize,
}

/// Whether a node answered when the client last checked.
#[derive(Clone, Copy, Debug)]
struct Pulse {
    peer: SocketAddr,
    at: Instant,
    answers: bool,
}

/// Does `work`, and calls `notice` if `silence` ends before.
pub(super) async fn noticing<T>(
    mut work: impl Future<Output = T> + Unpin,
    mut silence: impl Future<Output = ()> + Unpin,
    notice: impl FnOnce(),
) -> T {
    tokio::select! {
        biased;
        done = &mut work => return done,
        () = &mut silence => notice(),
    }
    work.await
}

impl Endpoint {
    /// Returns once the node at `peer` answers nothing: its process or its disk hangs, or the network loses
    /// everything. Never returns while it is only slow. The first check takes this long at most.
    pub(super) async fn falls_silent(&self, peer: SocketAddr, mut limit: Duration) {
        while self.is_alive(peer, limit).await {
            limit = (limit * 2).min(LONGEST_PAUSE.max(limit));
            sleep(limit).await;
        }
    }

    /// Checks whether the node answers within this time. All waiting calls share one check.
    async fn is_alive(&self, peer: SocketAddr, limit: Duration) -> bool {
        let now = Instant::now();
        let mut pulse = self.connections.silence.pulse.lock().await;
        if let Some(Pulse { peer: known, at, answers }) = *pulse
            && known == peer
            && at >= now
        {
            return answers;
        }
        let answers = self.answers(peer, now + limit).await;
        *pulse = Some(Pulse { peer, at: Instant::now(), answers });
        answers
    }

    async fn answers(&self, peer: SocketAddr, end: Instant) -> bool {
        let sender = match self.kept(Some(peer)).await {
            Some(sender) => Ok(sender),
            None => self.dial_to(peer, end).await,
        };
        match sender {
            Ok(sender) => self.exchange_alone(sender, &Ask::report("/health"), end).await.is_ok(),
            Err(_) => false,
        }
    }

    /// Uses no connection to this address any more, and connects to others first. Calls under way go on.
    pub(super) fn avoid(&self, peer: Option<SocketAddr>) {
        let Some(peer) = peer else { return };
        self.leave_peer(peer);
        self.connections.idle.lock().retain(|sender| sender.peer != Some(peer));
        let mut silent = self.connections.silence.silent.lock();
        silent.retain(|known| *known != peer);
        silent.push(peer);
    }

    /// Returns the addresses of the host in the order in which to try them: silent ones last.
    pub(super) fn in_order(&self, mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        self.connections.silence.addresses.store(addresses.len(), Ordering::Relaxed);
        let mut silent = self.connections.silence.silent.lock();
        silent.retain(|known| addresses.contains(known));
        addresses.sort_by_key(|address| silent.iter().position(|known| known == address).map(|at| at + 1));
        addresses
    }

    /// How many addresses the host had when the client last connected.
    pub(super) fn addresses(&self) -> usize {
        self.connections.silence.addresses.load(Ordering::Relaxed).max(1)
    }
}
