//! Renews a program's leases in the background, independently of its own threads.

use std::future::Future;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use raft_fork::sync::{Condvar, Mutex};
use raft_fork::{ForkGuard, Process};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::client::Client;
use crate::failure::{Failure, FailureCode};
use crate::leases::keep_alive::CallOnDrop;
pub use crate::leases::keep_alive::{Keep, Kept, now};
use crate::system::threads;

/// How long closing a node or client waits for the cluster to revoke its leases.
pub const GOODBYE: Duration = crate::leases::REVOKE_TIMEOUT;

/// The delay between attempts to revoke a lease while the cluster is unavailable.
const REVOKE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The leases that are renewed through one node or client. Each has a receiver, which gets true when the node
/// or client is closed.
#[derive(Clone, Debug, Default)]
pub struct Leases(watch::Sender<bool>);

impl Leases {
    /// Renews a lease until it ends, and then calls `over`, which must not block. Dropping the future loses
    /// the lease.
    pub fn keep(
        &self,
        lease: Arc<Kept>,
        cluster: impl Keep,
        over: impl FnOnce() + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        let over = CallOnDrop(Some(over));
        let mut closed = self.0.subscribe();
        async move {
            let closing = async {
                if closed.wait_for(|is_closed| *is_closed).await.is_ok() {
                    lease.close();
                }
            };
            tokio::select! {
                biased;
                () = closing => {}
                () = lease.keep(&cluster, lease.ttl() / 3) => {}
            }
            drop(over);
            // Also if the program has just ended it: it may not reach the cluster any more.
            if *closed.borrow() {
                let _ = cluster.revoke(lease.id(), GOODBYE).await;
            }
        }
    }

    /// Revokes a lease once the cluster is available again, because a new leader would restart its TTL. The
    /// last attempt begins when the node or client is closed.
    pub fn revoke(&self, lease: u64, cluster: impl Keep) -> impl Future<Output = ()> + Send + 'static {
        let mut closed = self.0.subscribe();
        async move {
            loop {
                let is_last = *closed.borrow_and_update();
                let is_unavailable =
                    cluster.revoke(lease, GOODBYE).await.is_err_and(|failure| failure.code.is_outage());
                if is_last
                    || !is_unavailable
                    || matches!(timeout(REVOKE_RETRY_DELAY, closed.changed()).await, Ok(Err(_)))
                {
                    return;
                }
            }
        }
    }

    /// Whether any lease is being renewed, or still has to be revoked.
    #[must_use]
    pub fn are_kept(&self) -> bool {
        self.0.receiver_count() > 0
    }

    /// Revokes all leases, including those that are added later. Waits for the cluster for `limit` at most.
    pub async fn close(&self, limit: Duration) {
        self.0.send_replace(true);
        let _ = timeout(limit, self.0.closed()).await;
    }
}

/// A thread that renews the leases of a program without an async runtime. Dropping this loses them.
#[derive(Debug)]
pub struct Keeper {
    runtime: Handle,
    /// The thread ends when the first one is dropped.
    thread: Option<(oneshot::Sender<()>, Leases, JoinHandle<()>)>,
    process: Process,
}

impl Keeper {
    /// Starts the thread.
    ///
    /// # Errors
    /// `System`.
    pub fn start() -> Result<Keeper, Failure> {
        let failed = |error| Failure::new(FailureCode::System, format!("no thread can keep leases: {error}"));
        let opening = ForkGuard::begin();
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        drop(opening);
        let (wanted, unwanted) = oneshot::channel::<()>();
        let handle = runtime.handle().clone();
        let work = move || {
            let _ = runtime.block_on(unwanted);
            runtime.shutdown_background();
        };
        let thread = threads::spawn("raft-lease", work).map_err(failed)?;
        let thread = Some((wanted, Leases::default(), thread));
        Ok(Keeper { runtime: handle, thread, process: Process::here() })
    }

    /// Returns a clone of the client, which works on any runtime.
    #[must_use]
    pub fn client_like(&self, client: &Client) -> Client {
        client.clone()
    }

    /// Renews a lease. Once renewal stops, calls `over` on a thread that must not block.
    pub fn keep(&self, lease: Arc<Kept>, cluster: impl Keep, over: impl FnOnce() + Send + 'static) {
        if let Some((_, leases, _)) = &self.thread {
            self.runtime.spawn(leases.keep(lease, cluster, over));
        }
    }

    /// As [`Leases::revoke`], on this thread.
    pub fn revoke(&self, lease: u64, cluster: impl Keep) {
        if let Some((_, leases, _)) = &self.thread {
            self.runtime.spawn(leases.revoke(lease, cluster));
        }
    }

    /// Revokes all leases and stops the thread. Waits for the cluster for `limit` at most.
    pub fn close(self, limit: Duration) {
        let Some((_, leases, _)) = self.thread.as_ref().filter(|_| self.process.is_here()) else { return };
        let leases = leases.clone();
        // A channel would park this thread. On macOS, that crashes a forked child if the thread has also
        // parked in the parent.
        let state = Arc::new((Mutex::new(false), Condvar::new()));
        let shared = state.clone();
        let done = CallOnDrop(Some(move || {
            *shared.0.lock() = true;
            shared.1.notify_one();
        }));
        self.runtime.spawn(async move {
            let _done = done;
            leases.close(limit).await;
        });
        let mut is_done = state.0.lock();
        while !*is_done {
            state.1.wait(&mut is_done);
        }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        let Some((wanted, leases, thread)) = self.thread.take() else { return };
        if self.process.is_here() {
            drop(wanted);
            // Ignore a panic, which was reported.
            let _ = thread.join();
        } else {
            // They belong to the parent.
            std::mem::forget((wanted, leases, thread));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;
    use crate::system::test_clock::TIMEOUT;

    /// The TTL of the leases that expire in a test.
    const TTL: Duration = Duration::from_secs(2);

    /// A cluster that returns this result for every lease.
    struct FixedResult(Result<(), FailureCode>);

    impl Keep for FixedResult {
        async fn keep(&self, _: u64, _: Duration) -> Result<(), Failure> {
            self.0.map_err(|code| Failure::new(code, "as planned"))
        }

        async fn revoke(&self, _: u64, _: Duration) -> Result<(), Failure> {
            unreachable!("nobody closes the keeper")
        }
    }

    /// A cluster that reports revoked leases. Without a sender, it is unavailable.
    struct RecordsRevocations(Option<Sender<u64>>);

    impl Keep for RecordsRevocations {
        async fn keep(&self, _: u64, _: Duration) -> Result<(), Failure> {
            Ok(())
        }

        async fn revoke(&self, lease: u64, _: Duration) -> Result<(), Failure> {
            match &self.0 {
                Some(revoked) => revoked.send(lease).unwrap(),
                None => std::future::pending().await,
            }
            Ok(())
        }
    }

    /// Renews a lease until it ends. Returns whether the program has to be notified.
    fn reported(
        lease: &Arc<Kept>,
        response: Result<(), FailureCode>,
        meanwhile: impl FnOnce(Keeper),
    ) -> bool {
        let (sender, receiver) = channel();
        let keeper = Keeper::start().unwrap();
        let kept = Arc::clone(lease);
        keeper.keep(Arc::clone(lease), FixedResult(response), move || sender.send(kept.lose()).unwrap());
        meanwhile(keeper);
        receiver.recv_timeout(TIMEOUT).unwrap()
    }

    fn begun() -> Arc<Kept> {
        Arc::new(Kept::new(1, TTL, Duration::ZERO))
    }

    #[test]
    fn a_lease_lasts_until_the_program_ends_it() {
        // Less than half of it is left, so it is renewed at once.
        let lease = Arc::new(Kept::new(1, 3 * TIMEOUT, 2 * TIMEOUT));
        assert!(lease.rely());
        let end = |_keeper| {
            while !lease.is_over() && lease.left() <= TIMEOUT {
                std::thread::sleep(TTL / 20);
            }
            assert!(lease.end());
        };
        assert!(!reported(&lease, Ok(()), end));
    }

    #[test]
    fn a_missed_renewal_is_reported_to_a_lease_holder() {
        let lease = begun();
        assert!(lease.rely());
        let wait = |keeper| {
            std::thread::sleep(2 * TTL);
            drop(keeper);
        };
        assert!(reported(&lease, Err(FailureCode::NoLeader), wait));
        assert!(lease.is_over() && !lease.end());
    }

    #[test]
    fn a_waiter_keeps_its_lease_through_an_outage() {
        let lease = begun();
        let wait = |keeper| {
            std::thread::sleep(2 * TTL);
            assert!(lease.left().is_zero() && !lease.rely() && !lease.is_over());
            drop(keeper);
        };
        assert!(!reported(&lease, Err(FailureCode::NoLeader), wait));
    }

    #[test]
    fn a_lease_that_the_cluster_revoked_is_reported_as_ended() {
        let lease = begun();
        assert!(lease.rely());
        let wait = |keeper| {
            while !lease.is_over() {
                std::thread::sleep(TTL / 20);
            }
            drop(keeper);
        };
        assert!(reported(&lease, Err(FailureCode::LeaseNotFound), wait));
    }

    /// A cluster without a leader that reports the time of each renewal request.
    struct Leaderless(Sender<Duration>);

    impl Keep for Leaderless {
        async fn keep(&self, _: u64, _: Duration) -> Result<(), Failure> {
            let _ = self.0.send(now());
            Err(Failure::new(FailureCode::NoLeader, "as planned"))
        }

        async fn revoke(&self, _: u64, _: Duration) -> Result<(), Failure> {
            unreachable!("nobody closes the keeper")
        }
    }

    #[test]
    fn a_failed_renewal_is_retried_soon() {
        let (asked, times) = channel();
        let keeper = Keeper::start().unwrap();
        keeper.keep(Arc::new(Kept::new(1, TIMEOUT, TIMEOUT)), Leaderless(asked), || ());
        let first = times.recv_timeout(TIMEOUT).unwrap();
        let pause = times.recv_timeout(TIMEOUT).unwrap() - first;
        assert!(pause < TIMEOUT / 8, "{pause:?}");
    }

    #[test]
    fn leases_end_with_their_renewal_task() {
        let (revoked, receiver) = channel();
        let keeper = Keeper::start().unwrap();
        let over = Arc::new(Mutex::new(Vec::new()));
        let leases: Vec<_> = (1..=3).map(|id| Arc::new(Kept::new(id, TIMEOUT, Duration::ZERO))).collect();
        for lease in &leases {
            let kept = Arc::clone(lease);
            let over = Arc::clone(&over);
            let on_loss = move || over.lock().push((kept.id(), kept.lose()));
            keeper.keep(Arc::clone(lease), RecordsRevocations(Some(revoked.clone())), on_loss);
        }
        drop(revoked);
        assert!(leases[0].rely() && leases[2].rely() && leases[2].end());
        while over.lock().is_empty() {
            std::thread::sleep(TTL / 20); // the program itself revokes the lease that it has ended
        }
        keeper.close(TIMEOUT);
        assert!(leases[0].is_closed() && leases[1].is_closed() && !leases[2].is_closed());
        let mut ended: Vec<u64> = receiver.iter().collect();
        ended.sort_unstable();
        over.lock().sort_unstable();
        assert_eq!((ended, over.lock().clone()), (vec![1, 2], vec![(1, true), (2, false), (3, false)]));
    }

    #[test]
    fn an_unavailable_cluster_does_not_delay_closing() {
        let keeper = Keeper::start().unwrap();
        let lease = begun();
        let began = now();
        keeper.keep(Arc::clone(&lease), RecordsRevocations(None), || ());
        keeper.close(TTL);
        assert!(lease.is_closed() && (TTL..TIMEOUT).contains(&(now() - began)));
    }
}
