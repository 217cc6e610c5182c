//! A lease that is renewed automatically. Each contender for a lock has one.

use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_common::failure::{Failure, FailureCode};
use raft_common::leases::Registration;
use raft_common::leases::keep_alive::{CallOnDrop, LeaseState};
use raft_common::session::random_number;
use raft_common::system::background::ActiveRuntime;
use raft_fork::sync::Mutex;
use tokio::sync::{OnceCell, oneshot};
use tokio::time::{sleep, timeout};

use crate::store::{Compare, Comparison, LeaseId, LeaseRequests, Op, Store, millis};

pub(super) const LOG_TARGET: &str = "raft_node::lock";
/// For how long beyond its TTL the revocation of a lease is retried. A lease outlasts an outage of the
/// cluster, because a new leader restarts its TTL.
const REVOKE_RETRY_PERIOD: Duration = Duration::from_mins(10);
const REVOKE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// A lease that a background thread renews. Its keys are deleted when it is released, or one TTL after the
/// process dies. Dropping it releases it in the background.
///
/// It outlasts an outage of the cluster, unless [`Lease::is_held`], [`Lease::remaining`] or [`Lease::lost`]
/// reports a loss meanwhile. Every loss is logged as a warning.
#[must_use = "dropping the lease deletes its keys"]
pub struct Lease {
    shared: Arc<Shared>,
}

/// What a lease shares with its background tasks.
struct Shared {
    registration: Arc<Registration>,
    store: Store,
    runtime: ActiveRuntime,
    lock_name: Option<String>,
    /// After a release: whether the lease was held until then.
    released: OnceCell<bool>,
    is_disposed: AtomicBool,
    /// Locked while the warning is written. Another thread that sees the loss may exit the program next.
    is_loss_logged: Mutex<bool>,
}

impl Store {
    /// Creates a lease that is renewed until it is released or dropped.
    pub async fn lease(&self, ttl: Duration) -> Result<Lease, Failure> {
        if self.backend.is_stopped() {
            // The call is about to fail without waiting, so a loop that retries it could not be cancelled.
            tokio::task::yield_now().await;
        }
        let lease = Lease::register(self, ttl, None)?;
        self.spawn(async move { lease.start().await.map(|()| lease) }).await
    }
}

impl Lease {
    /// Registers a lease before it is requested, so that a cancellation or a shutdown revokes it.
    pub(super) fn register(store: &Store, ttl: Duration, lock_name: Option<&str>) -> Result<Lease, Failure> {
        // The cluster would choose a log index, which a new cluster at the same address gives to another
        // lease. Every JSON parser can represent 53 bits.
        let id = (random_number()? >> 12) | (1 << 52);
        let state = LeaseState::new(id, Duration::from_millis(millis(ttl)?), Duration::ZERO);
        Lease::register_state(store, state, lock_name)
    }

    fn register_state(store: &Store, state: LeaseState, lock_name: Option<&str>) -> Result<Lease, Failure> {
        let shared = Shared {
            runtime: store.background()?,
            registration: store.backend.lease_registry().register(state)?,
            store: store.clone(),
            lock_name: lock_name.map(str::to_owned),
            released: OnceCell::new(),
            is_disposed: false.into(),
            is_loss_logged: Mutex::new(false),
        };
        Ok(Lease { shared: Arc::new(shared) })
    }

    /// Registers a lease for a binding that has its own locks, and reports their losses itself.
    #[doc(hidden)]
    pub fn register_unlogged(store: &Store, ttl: Duration) -> Result<Lease, Failure> {
        let lease = Lease::register(store, ttl, None)?;
        *lease.shared.is_loss_logged.lock() = true;
        Ok(lease)
    }

    /// Starts to renew the lease that a key has got with its TTL, from a write that was sent `age` ago. The
    /// binding that calls this reports losses itself.
    #[doc(hidden)]
    pub fn adopt(store: &Store, id: LeaseId, ttl: Duration, age: Duration) -> Result<Lease, Failure> {
        let lease = Lease::register_state(store, LeaseState::new(id.0, ttl, age), None)?;
        *lease.shared.is_loss_logged.lock() = true;
        let shared = Arc::clone(&lease.shared);
        lease.shared.runtime.spawn(async move {
            let state = &shared.registration.state;
            state.keep(&LeaseRequests(&shared.store), ttl / 4).await;
            let was_relied_on = state.lose();
            // The cluster has chosen the ID. After a restore, it may be that of another lease.
            if was_relied_on && !state.is_closed() {
                shared.registration.set_revoked();
            }
        });
        Ok(lease)
    }

    /// Grants the lease, and reports its loss from now on.
    #[doc(hidden)]
    pub async fn start(&self) -> Result<(), Failure> {
        let store = self.store();
        let ttl = self.state().ttl();
        self.grant(store.timeout()).await?;
        let expired = || {
            let message = format!("the lease of {ttl:?} ended before it could be used: use a longer TTL");
            self.check_open().err().unwrap_or_else(|| Failure::new(FailureCode::LeaseNotFound, message))
        };
        // The request may have waited for a leader for longer than the TTL.
        if self.remaining() < ttl / 2 {
            // Not in a batch, which has the shortest timeout of its renewals.
            match self.state().renew_once(store.renew_lease(self.id())).await {
                Err(failure) if failure.code == FailureCode::LeaseNotFound => return Err(expired()),
                renewed => renewed?,
            }
        }
        if self.state().begin_use() { Ok(()) } else { Err(expired()) }
    }

    /// Creates the lease in the cluster, and starts to renew it.
    #[doc(hidden)]
    pub async fn grant(&self, timeout: Duration) -> Result<(), Failure> {
        let store = self.store().with_timeout(timeout);
        let id = self.id();
        let ttl = self.state().ttl();
        self.grant_by(async move { store.grant_lease_with_id(id, ttl).await.map(drop) }).await
    }

    /// Runs a write that creates the lease, and starts to renew it. The write continues if the caller is
    /// cancelled. Only one such write is allowed: a second one could create a revoked lease again.
    pub(super) async fn grant_by<T: Send + 'static>(
        &self,
        write: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        let (report, granted) = oneshot::channel();
        self.shared.runtime.spawn(Arc::clone(&self.shared).grant_and_renew(write, report));
        let granted =
            granted.await.map_err(|_| Failure::new(FailureCode::Failed, "the task of a lease has failed"))?;
        self.check_open().and(granted)
    }

    /// Returns the local state of the lease, which keeps no connection open.
    #[doc(hidden)]
    #[must_use]
    pub fn registration(&self) -> Arc<Registration> {
        Arc::clone(&self.shared.registration)
    }

    pub(super) fn state(&self) -> &LeaseState {
        &self.shared.registration.state
    }

    pub(crate) fn store(&self) -> &Store {
        &self.shared.store
    }

    /// Returns the ID, with which keys are attached to the lease.
    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.shared.registration.id()
    }

    /// Returns how long the lease lasts at least without another renewal. Zero once it is lost or released.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.state().left()
    }

    /// Whether the lease is neither lost nor released. It becomes false before the lease can expire, or at
    /// the next renewal if another process has revoked it. Once it has returned false, the lease is no longer
    /// renewed, and it stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Waits until the lease is no longer held. Returns `LeaseNotFound` if it was lost, and `Interrupted` if
    /// it was released. Cancel safe.
    pub async fn lost(&self) -> Failure {
        let state = self.state();
        while self.is_held() {
            // Timers stop while the host is suspended, and the lease's clock does not.
            let _ = timeout(self.remaining().min(state.ttl() / 20), state.ended()).await;
        }
        if state.end() {
            Failure::new(FailureCode::Interrupted, format!("{} was released", self.shared.subject()))
        } else {
            self.loss()
        }
    }

    /// Revokes the lease, which deletes its keys. It is no longer held, whatever the result.
    ///
    /// # Errors
    /// `LeaseNotFound` if it was lost before. If the cluster is unavailable, the revocation is retried in the
    /// background, and by the next call.
    pub async fn release(&self) -> Result<(), Failure> {
        self.release_within(self.store().timeout()).await
    }

    /// As [`Lease::release`], with this time limit instead of the store's.
    pub async fn release_within(&self, timeout: Duration) -> Result<(), Failure> {
        let was_held = self.state().end();
        let shared = Arc::clone(&self.shared);
        let release = async move {
            let revoke = || async {
                match shared.revoke(timeout).await {
                    Err(failure) if was_held => Err(failure),
                    revoked => Ok(was_held && revoked.unwrap_or(false)),
                }
            };
            shared.released.get_or_try_init(revoke).await.copied()
        };
        if self.store().spawn(release).await? { Ok(()) } else { Err(self.loss()) }
    }

    /// Revokes the lease, which the cluster may still have even if it is lost here. Returns false if the
    /// cluster had ended it, or its lock's key was gone. After a failure, it is retried in the background.
    #[doc(hidden)]
    pub async fn revoke(&self, timeout: Duration) -> Result<bool, Failure> {
        self.shared.revoke(timeout).await
    }

    /// Fails if the node was stopped, or [`Store::release_all`] was called.
    pub(super) fn check_open(&self) -> Result<(), Failure> {
        if !self.state().is_closed() {
            return Ok(());
        }
        let code =
            if self.shared.is_stopped() { FailureCode::ShuttingDown } else { FailureCode::Interrupted };
        Err(Failure::new(
            code,
            format!("{} was not acquired: {}", self.shared.subject(), self.shared.cause()),
        ))
    }

    /// Cancels `work` once [`Lease::check_open`] fails.
    pub(super) async fn unless_closed<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let closed = async {
            self.state().ended().await;
            self.check_open()?;
            pending().await
        };
        let result = tokio::select! {
            result = work => result,
            failed = closed => failed,
        };
        self.check_open().and(result)
    }

    /// Logs the loss, and returns it as an error.
    pub(super) fn loss(&self) -> Failure {
        self.shared.log_loss();
        let cause = self.shared.cause();
        let message = match &self.shared.lock_name {
            Some(name) => format!("{name} may be held by somebody else now: {cause}"),
            None => format!("{} was lost: {cause}", self.shared.subject()),
        };
        Failure::new(FailureCode::LeaseNotFound, message)
    }
}

impl Shared {
    async fn grant_and_renew<T>(
        self: Arc<Self>,
        write: impl Future<Output = Result<T, Failure>>,
        report: oneshot::Sender<Result<T, Failure>>,
    ) {
        let granted = self.registration.grant(write).await;
        let is_granted = granted.is_ok();
        // The caller may have been cancelled.
        let _ = report.send(granted);
        if !is_granted {
            return;
        }
        let state = &self.registration.state;
        // More often than other leases, so that a holder has time to stop its work before the expiry.
        state.keep(&LeaseRequests(&self.store), state.ttl() / 4).await;
        if state.lose() {
            self.log_loss();
        }
    }

    /// See [`Lease::revoke`].
    async fn revoke(self: &Arc<Self>, timeout: Duration) -> Result<bool, Failure> {
        self.registration.state.end();
        let _retry = CallOnDrop(Some(|| self.dispose()));
        let is_intact = match self.request_revocation(timeout).await? {
            Some(keys) => keys > 0 || self.registration.lock_key().is_none(),
            None => self.registration.has_several_attempts(),
        };
        if !is_intact {
            self.delete_detached_key(timeout).await;
        }
        Ok(is_intact)
    }

    /// An overwritten key outlasts its lease, and would block etcd's clients.
    async fn delete_detached_key(&self, timeout: Duration) {
        let Some((key, created)) = self.registration.lock_key() else { return };
        let is_ours = Compare::created(key, Comparison::Equal, *created);
        // The condition fails if the key is gone. The caller reports the loss in any case.
        let _ = self.store.with_timeout(timeout).write_if(vec![is_ours], Op::delete(key)).await;
    }

    /// Stops the renewal. Revokes the lease in the background if necessary, and then unregisters it.
    fn dispose(self: &Arc<Self>) {
        if !self.registration.state.end() {
            self.log_loss();
        }
        if self.is_disposed.swap(true, Ordering::Relaxed) {
            return;
        }
        if self.registration.is_revoked() {
            return self.store.backend.lease_registry().remove(self.registration.id());
        }
        let shared = Arc::clone(self);
        let period = self.registration.state.ttl() + REVOKE_RETRY_PERIOD;
        self.runtime.spawn(async move {
            let revoke = async {
                while let Err(failure) =
                    shared.request_revocation(shared.store.backend.default_timeout()).await
                    && failure.code.is_transient()
                    && !shared.is_stopped()
                {
                    sleep(REVOKE_RETRY_DELAY).await;
                }
            };
            // If no attempt succeeds, the lease expires.
            let _ = timeout(period, revoke).await;
            shared.store.backend.lease_registry().remove(shared.registration.id());
        });
    }

    async fn request_revocation(&self, timeout: Duration) -> Result<Option<u64>, Failure> {
        let id = self.registration.id();
        let request = |timeout| async move { self.store.with_timeout(timeout).revoke_lease(id).await };
        self.registration.revoke(timeout, request).await
    }

    fn is_stopped(&self) -> bool {
        self.store.backend.is_stopped() || self.store.backend.lease_registry().is_closed()
    }

    fn subject(&self) -> String {
        match &self.lock_name {
            Some(name) => format!("the lock {name}"),
            None => format!("the lease {}", self.registration.id()),
        }
    }

    fn cause(&self) -> String {
        let ttl = self.registration.state.ttl();
        if self.is_stopped() {
            "its node was stopped".to_owned()
        } else if self.registration.state.is_closed() {
            "the program released all its leases".to_owned()
        } else if self.lock_name.is_some() {
            format!("it was not renewed within its TTL of {ttl:?}, or its key was deleted")
        } else {
            format!("it was not renewed within its TTL of {ttl:?}, or it was revoked")
        }
    }

    /// Warns once. A waiter has lost nothing, and a shutdown is intended.
    fn log_loss(&self) {
        let state = &self.registration.state;
        if !state.is_in_use() || state.is_closed() {
            return;
        }
        let mut is_logged = self.is_loss_logged.lock();
        if !*is_logged {
            *is_logged = true;
            tracing::warn!(target: LOG_TARGET, "{} was lost: {}", self.subject(), self.cause());
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.shared.dispose();
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").field("id", &self.id().0).field("remaining", &self.state().peek()).finish()
    }
}
