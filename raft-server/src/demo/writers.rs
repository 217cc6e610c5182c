//! Clients that write continuously, and record what was acknowledged.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_node::client::{Client, ClientError};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::nodes::Node;
use super::story::not_observed;
use super::watching::PATIENCE;
use crate::failure::Failure;

/// The prefix of their keys.
pub(super) const PREFIX: &str = "written/";
/// How often each client starts a write. It does not wait for earlier ones.
pub(super) const EVERY: Duration = Duration::from_millis(5);
/// The time limit of a write.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most writes that a client can have under way.
const UNDER_WAY: usize = 200;

/// A write and its result.
struct Outcome {
    key: String,
    begun: Instant,
    ended: Instant,
    result: Result<(), ClientError>,
}

/// The clients, one for each server.
pub(super) struct Writers {
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
    outcomes: UnboundedReceiver<Outcome>,
    ledger: Ledger,
}

/// The results of all writes.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The keys of acknowledged writes.
    pub(super) acknowledged: Vec<String>,
    /// The number of writes that may or may not have happened.
    pub(super) unknown: usize,
    /// The number of writes that did not happen, because there was no server or no leader.
    pub(super) refused: usize,
}

impl Writers {
    /// Starts a client for each of these servers.
    pub(super) fn start<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Writers {
        let (tell, outcomes) = unbounded_channel();
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for node in nodes {
            let client = node.client.with_timeout(TIMEOUT);
            clients.spawn(write(client, node.name.clone(), tell.clone(), stopped.clone()));
        }
        Writers { stop, clients, outcomes, ledger: Ledger::default() }
    }

    /// Waits until a write is acknowledged that began after `moment`. Returns the time of the
    /// acknowledgement.
    pub(super) async fn first_after(&mut self, moment: Instant) -> Result<Instant, Failure> {
        let found = timeout(PATIENCE, async {
            while let Some(outcome) = self.outcomes.recv().await {
                let begun = outcome.begun;
                let ended = outcome.ended;
                if self.ledger.enter(outcome) && begun > moment {
                    return Some(ended);
                }
            }
            None
        });
        let what = || not_observed(format!("an acknowledged write, in {} s", PATIENCE.as_secs()));
        found.await.ok().flatten().ok_or_else(what)
    }

    /// Starts no more writes, and waits for those under way.
    pub(super) async fn finish(mut self) -> Ledger {
        self.stop.send_replace(true);
        while self.clients.join_next().await.is_some() {}
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.ledger.enter(outcome);
        }
        self.ledger
    }
}

impl Ledger {
    /// Records a write. Returns whether it was acknowledged.
    fn enter(&mut self, outcome: Outcome) -> bool {
        match outcome.result {
            Ok(()) => {
                self.acknowledged.push(outcome.key);
                return true;
            }
            Err(ClientError::Unknown { .. } | ClientError::Timeout { maybe_happened: true, .. }) => {
                self.unknown += 1;
            }
            Err(_) => self.refused += 1,
        }
        false
    }
}

async fn write(
    client: Client,
    name: String,
    tell: UnboundedSender<Outcome>,
    mut stop: watch::Receiver<bool>,
) {
    let room = Arc::new(Semaphore::new(UNDER_WAY));
    let mut under_way = JoinSet::new();
    let mut clock = interval(EVERY);
    clock.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for n in 0_u64.. {
        tokio::select! {
            _ = clock.tick() => {}
            _ = stop.wait_for(|stop| *stop) => break,
        }
        while under_way.try_join_next().is_some() {}
        let Ok(place) = Arc::clone(&room).try_acquire_owned() else { continue };
        let client = client.clone();
        let tell = tell.clone();
        let key = format!("{PREFIX}{name}/{n}");
        under_way.spawn(async move {
            let begun = Instant::now();
            let result = client.set(&key, &n.to_string()).await.map(|_| ());
            // Ignore the error: the demo has ended.
            let _ = tell.send(Outcome { key, begun, ended: Instant::now(), result });
            drop(place);
        });
    }
    while under_way.join_next().await.is_some() {}
}
