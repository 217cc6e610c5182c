//! Queries the leader over the client API for state that only it has: lease timers and replication progress.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::Node;
use crate::client::Probe;

/// How long the leader may take to respond. That includes the time in the queue.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of concurrent queries. Each needs a connection.
const MAX_CONCURRENT: usize = 8;
/// The maximum number of queued queries.
const MAX_QUEUED: usize = 1024;

/// A request for one of the leader's reports.
#[derive(Debug)]
pub(super) struct LeaderQuery {
    target: String,
    until: Instant,
    answer: oneshot::Sender<Box<RawValue>>,
}

impl Node {
    /// Returns the leader's answer to `GET target`, or `None` if it gives none in time. The request has the
    /// permissions of the node, so check those of the caller first.
    pub(crate) async fn ask_leader<T: DeserializeOwned>(&self, target: String) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let queue = self.shared.leader_queries.get()?;
        queue.try_send(LeaderQuery { target, until: Instant::now() + QUERY_TIMEOUT, answer }).ok()?;
        serde_json::from_str(answered.await.ok()?.get()).ok()
    }

    /// Sends the queries to whoever leads. This is a task of the node, because callers may have another
    /// runtime or none.
    pub(super) async fn run_leader_queries(self) {
        let (sender, mut leader_queries) = mpsc::channel(MAX_QUEUED);
        self.shared.leader_queries.get_or_init(|| sender);
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT));
        let mut kept = None;
        while let Some(LeaderQuery { target, until, answer }) = leader_queries.recv().await {
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
            let Some(left) = until.checked_duration_since(Instant::now()) else { continue };
            let Some(probe) = self.probe_of_leader(&mut kept) else { continue };
            tokio::spawn(async move {
                if let Ok(report) = probe.get(&target, left).await {
                    // Ignore the error: the caller has gone.
                    let _ = answer.send(report);
                }
                drop(permit);
            });
        }
    }

    /// Returns the probe in `kept`, with its connections, as long as the leader has the same address.
    fn probe_of_leader(&self, kept: &mut Option<Arc<Probe>>) -> Option<Arc<Probe>> {
        let leader = self.leader().leader_id?;
        let address = self.members().members.into_iter().find(|member| member.node_id == leader)?.address;
        if kept.as_ref().is_none_or(|probe| probe.address() != address) {
            let probe = Probe::new(&address, self.connector(), self.authenticator().own_tokens()).ok()?;
            *kept = Some(Arc::new(probe));
        }
        kept.clone()
    }
}
