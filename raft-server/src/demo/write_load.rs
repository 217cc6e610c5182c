//! Clients that write continuously, and record what was acknowledged.

use std::time::{Duration, Instant};

use raft_node::client::Client;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::console::not_observed;
use super::nodes::DemoNode;
use super::status_polling::WAIT_TIMEOUT;
use crate::failure::Failure;

/// The prefix of their keys.
pub(super) const PREFIX: &str = "written/";
/// How often each client starts a write. It does not wait for earlier ones.
pub(super) const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// The timeout of a write.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of writes that a client has in flight.
const MAX_IN_FLIGHT: usize = 200;

/// A write and its result.
struct WriteOutcome {
    key: String,
    begun: Instant,
    ended: Instant,
    result: Result<(), raft_node::Failure>,
}

/// The clients, one for each server.
pub(super) struct WriteLoad {
    stop: watch::Sender<bool>,
    clients: JoinSet<()>,
    outcomes: UnboundedReceiver<WriteOutcome>,
    results: WriteResults,
}

/// The results of all writes.
#[derive(Debug, Default)]
pub(super) struct WriteResults {
    /// The keys of acknowledged writes.
    pub(super) acknowledged: Vec<String>,
    /// The number of writes that may or may not have happened.
    pub(super) unknown: usize,
    /// The number of writes that did not happen, because there was no server or no leader.
    pub(super) refused: usize,
}

impl WriteLoad {
    /// Starts a client for each of these servers.
    pub(super) fn start<'a>(nodes: impl IntoIterator<Item = &'a DemoNode>) -> WriteLoad {
        let (sender, outcomes) = unbounded_channel();
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for node in nodes {
            let client = node.client.with_timeout(TIMEOUT);
            clients.spawn(write(client, node.name.clone(), sender.clone(), stopped.clone()));
        }
        WriteLoad { stop, clients, outcomes, results: WriteResults::default() }
    }

    /// Waits until a write is acknowledged that began after `moment`. Returns the time of the
    /// acknowledgement.
    pub(super) async fn first_after(&mut self, moment: Instant) -> Result<Instant, Failure> {
        let found = timeout(WAIT_TIMEOUT, async {
            while let Some(outcome) = self.outcomes.recv().await {
                let WriteOutcome { begun, ended, .. } = outcome;
                let is_acknowledged = self.results.record(outcome);
                if is_acknowledged && begun > moment {
                    return Some(ended);
                }
            }
            None
        });
        let what = || not_observed(format!("an acknowledged write, in {} s", WAIT_TIMEOUT.as_secs()));
        found.await.ok().flatten().ok_or_else(what)
    }

    /// Starts no more writes, and waits for those in flight.
    pub(super) async fn finish(mut self) -> WriteResults {
        self.stop.send_replace(true);
        while self.clients.join_next().await.is_some() {}
        while let Ok(outcome) = self.outcomes.try_recv() {
            self.results.record(outcome);
        }
        self.results
    }
}

impl WriteResults {
    /// Records a write. Returns whether it was acknowledged.
    fn record(&mut self, outcome: WriteOutcome) -> bool {
        match outcome.result {
            Ok(()) => {
                self.acknowledged.push(outcome.key);
                return true;
            }
            Err(failure) if failure.maybe_happened() => self.unknown += 1,
            Err(_) => self.refused += 1,
        }
        false
    }
}

async fn write(
    client: Client,
    name: String,
    sender: UnboundedSender<WriteOutcome>,
    mut stop: watch::Receiver<bool>,
) {
    let mut in_flight = JoinSet::new();
    let mut clock = interval(WRITE_INTERVAL);
    clock.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for n in 0_u64.. {
        tokio::select! {
            _ = clock.tick() => {}
            _ = stop.wait_for(|stop| *stop) => break,
        }
        while in_flight.try_join_next().is_some() {}
        if in_flight.len() >= MAX_IN_FLIGHT {
            continue;
        }
        let store = client.store();
        let sender = sender.clone();
        let key = format!("{PREFIX}{name}/{n}");
        in_flight.spawn(async move {
            let begun = Instant::now();
            let result = store.set(&key, n).await.map(|_| ());
            // Ignore the error: the demo has ended.
            let _ = sender.send(WriteOutcome { key, begun, ended: Instant::now(), result });
        });
    }
    while in_flight.join_next().await.is_some() {}
}
