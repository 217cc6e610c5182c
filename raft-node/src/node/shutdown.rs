//! The shutdown state of a node, and the errors of requests that a shutdown or failure interrupts.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use raft_common::leases::{REVOKE_TIMEOUT, Revocations};
use raft_common::system::threads;
use raft_core::consensus::Consensus;
use tokio::runtime::Builder;
use tokio::sync::mpsc::error::TrySendError;

use super::inbox::Input;
use super::timeouts::within;
use super::{Lifecycle, Node, Reason, WriteOptions, explain};
use crate::api::error::RequestError;

/// How long a request waits for the reason why the replica's thread has ended.
const FAILURE_REASON_TIMEOUT: Duration = Duration::from_millis(200);

/// How long a stopping node waits until another leader takes over and its clients have their responses.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long it waits if the members are changing and the others need it for that. Docker kills a container
/// 10 s after it told it to stop.
const STOP_IN_CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns how long a node may take to stop now.
pub(super) fn stop_timeout(consensus: &Consensus) -> Duration {
    if consensus.is_needed_for_change() { STOP_IN_CHANGE_TIMEOUT } else { STOP_TIMEOUT }
}

impl Node {
    /// Releases the locks and leases that are held through this node, transfers leadership if it leads, stops
    /// serving, and waits until everything is on disk. Without a quorum, the release gives up after 2 s.
    pub async fn stop(&self) {
        self.begin_stop();
        let mut lifecycle = self.shared.lifecycle.clone();
        let _ = lifecycle.wait_for(|lifecycle| *lifecycle == Lifecycle::Stopped).await;
    }

    /// Makes the node fail, for tests of crashes. A stop then transfers, releases and saves nothing.
    pub(crate) async fn fail_for_test(&self) {
        let crash = Input::Fail { reason: "the test has crashed this node".to_owned() };
        if self.inbox().send(crash).await.is_ok() {
            self.stopped_or_failed().await;
        }
    }

    /// Tells the node to stop, without waiting.
    pub(crate) fn begin_stop(&self) {
        let leases = self.local_leases().close();
        self.shared.stop_requested.send_replace(true);
        let try_stop = || !matches!(self.shared.inbox.try_send(Input::Stop), Err(TrySendError::Full(_)));
        let has_returned_jobs = self.local_job_waits().writes_ended().now_or_never().is_some();
        let holds_nothing = leases.is_empty() && has_returned_jobs;
        if (holds_nothing || self.is_terminated()) && try_stop() {
            return;
        }
        // On a thread, because the caller may have no runtime, or may be cancelled.
        let node = self.clone();
        let stop = move || {
            if let Err(error) = node.revoke_all(leases) {
                let warn = || tracing::warn!(%error, "stopping without releasing all locks and leases");
                threads::inside(&node.config().node_id, warn);
            }
            let _ = node.shared.inbox.blocking_send(Input::Stop);
        };
        if threads::spawn("raft-stop", stop).is_err() {
            // If the inbox is also full, the node runs until the next attempt.
            try_stop();
        }
    }

    fn revoke_all(&self, leases: Revocations) -> Result<(), Box<dyn std::error::Error>> {
        let root = &self.as_root();
        let revoke = |lease, timeout| async move {
            Ok(root.delete_lease(lease, WriteOptions { session: None, timeout: Some(timeout) }).await?)
        };
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let release = async {
            // A revocation would count the attempt of a job that is on its way back to its queue.
            let began = Instant::now();
            within(REVOKE_TIMEOUT / 2, self.local_job_waits().writes_ended()).await;
            let waited = began.elapsed().min(REVOKE_TIMEOUT / 2);
            leases.run(REVOKE_TIMEOUT.saturating_sub(waited), revoke).await
        };
        Ok(runtime.block_on(release)?)
    }

    /// Makes [`Node::ready`] and `GET /readyz` fail from now on, while the node continues to serve requests.
    /// Call it some time before [`Node::stop`], so that load balancers stop routing to the node first.
    pub fn drain(&self) {
        self.shared.is_draining.store(true, Ordering::Relaxed);
    }

    /// Returns the problem that a draining node reports.
    pub(super) fn drain_reason(&self) -> Option<Reason> {
        self.shared.is_draining.load(Ordering::Relaxed).then(|| explain::stopping(&self.config().node_id))
    }

    /// Whether the node is running: it has not failed, and was not told to stop.
    #[must_use]
    pub fn is_running(&self) -> bool {
        !self.is_terminated() && !*self.shared.stop_requested.borrow()
    }

    /// Returns once [`Node::is_running`] is false.
    #[cfg(feature = "etcd")]
    pub(crate) async fn until_stopping(&self) {
        let mut requested = self.shared.stop_requested.subscribe();
        tokio::select! {
            biased;
            _ = requested.wait_for(|requested| *requested) => {}
            _ = self.stopped_or_failed() => {}
        }
    }

    /// Whether the node has released its port and its data directory.
    pub(crate) fn has_ended(&self) -> bool {
        self.shared.ended.has_changed().is_err()
    }

    /// Returns the failure that ended the replica's thread, or nothing if the node was told to stop.
    pub(super) async fn failure_reason(&self) -> Option<String> {
        within(FAILURE_REASON_TIMEOUT, self.stopped_or_failed()).await.flatten()
    }

    /// Returns the error for a write whose response was lost with the replica.
    pub(super) async fn lost_write_error(&self) -> RequestError {
        match self.failure_reason().await {
            Some(reason) => RequestError::node_failed_meanwhile(reason),
            None => RequestError::Unknown,
        }
    }

    /// Returns the error for a read whose response was lost with the replica.
    pub(super) async fn lost_read_error(&self) -> RequestError {
        self.failure_reason().await.map_or(RequestError::ShuttingDown, RequestError::node_failed)
    }
}
