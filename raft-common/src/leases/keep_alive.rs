//! Renews a lease, and tracks how long it is valid.
//!
//! The cluster starts a lease's TTL when it applies a command that grants or renews it. That is never before
//! this process has sent the command, so the lease lasts at least its TTL from then on. It may last longer:
//! only a leader expires leases, and time without one does not count. A renewal that succeeds proves that the
//! lease has never ended. So a lease can outlast an outage of any length, unless the program must stop its
//! work in time, or has been told that the lease is lost.

use std::future::ready;
use std::time::Duration;

use raft_fork::Process;
use raft_fork::sync::Mutex;
pub use raft_platform::clock::now;
use tokio::sync::{Semaphore, SetOnce};
use tokio::time::{sleep, timeout};

use crate::failure::{Failure, FailureCode};

/// The longest interval between two reads of a required key. A watch would slow short locks down.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const KEY_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Renewal intervals are rounded down to this times a power of two. That includes 2.5 s, the default.
const INTERVAL_UNIT: Duration = Duration::from_nanos(2_500_000_000 >> 14);

/// Renews and revokes leases in the cluster.
pub trait LeaseBackend: Send + Sync {
    /// Renews a lease. Waits for the cluster for `limit` at most. Fails with `LeaseNotFound` if no later
    /// attempt can succeed.
    fn keep(&self, lease: u64, limit: Duration) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Ends a lease. Waits for the cluster for `limit` at most.
    fn revoke(&self, lease: u64, limit: Duration) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Whether a key is known to be no longer attached to the lease, or the lease can no longer be renewed.
    /// Waits for the cluster for `limit` at most. The default does not check.
    fn is_key_lost(&self, _key: &str, _lease: u64, _limit: Duration) -> impl Future<Output = bool> + Send {
        ready(false)
    }
}

/// A lease that is being kept alive, with its local expiry time.
#[derive(Debug)]
pub struct LeaseState {
    id: u64,
    ttl: Duration,
    state: Mutex<Expiry>,
    /// Closed once the lease is no longer renewed. It has no permits.
    over: Semaphore,
    required_key: SetOnce<String>,
    process: Process,
}

// `SetOnce` lacks the marker, but a panic cannot leave it half set.
impl std::panic::RefUnwindSafe for LeaseState {}

#[derive(Debug)]
struct Expiry {
    /// Until when the lease lasts at least, as in [`now`].
    until: Duration,
    usage: Usage,
    end: Option<EndReason>,
}

/// How much the program depends on a lease. It never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    /// The program only waits with it, and so has nothing to lose.
    Waiting,
    /// Its loss is reported. The local deadline ends it only if the program asks while that has passed.
    InUse,
    /// It also ends at the local deadline, so that it never lasts longer here than in the cluster.
    ReliedOn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EndReason {
    /// The program released it.
    Released,
    /// It may have ended too early.
    Lost,
    /// The node or client that renewed it was closed.
    Closed,
}

impl Expiry {
    /// Returns the time that is left for the program, which may act on a loss. So that is final.
    fn left(&mut self) -> Duration {
        let left = self.peek();
        if left.is_zero() && self.usage >= Usage::InUse {
            self.end.get_or_insert(EndReason::Lost);
        }
        left
    }

    /// Returns the time that is left, and ends nothing.
    fn peek(&self) -> Duration {
        if self.end.is_some() { Duration::ZERO } else { self.until.saturating_sub(now()) }
    }
}

impl LeaseState {
    /// Describes a lease that the program began to request this long ago.
    #[must_use]
    pub fn new(id: u64, ttl: Duration, ago: Duration) -> LeaseState {
        let until = (now() + ttl).saturating_sub(ago);
        let state = Mutex::new(Expiry { until, usage: Usage::Waiting, end: None });
        LeaseState {
            id,
            ttl,
            state,
            over: Semaphore::new(0),
            required_key: SetOnce::new(),
            process: Process::here(),
        }
    }

    /// Returns the id by which the cluster knows the lease.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns how long the lease lasts after its last renewal.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Runs `step` on the state. If the lease is then over, wakes those that wait for its end.
    fn update<T>(&self, step: impl FnOnce(&mut Expiry) -> T) -> T {
        let mut state = self.state.lock();
        let result = step(&mut state);
        let is_over = state.end.is_some();
        drop(state);
        if is_over {
            self.over.close();
        }
        result
    }

    /// Returns for how long the lease certainly lasts. If that is zero for a lease in use, it is lost for
    /// good.
    pub fn left(&self) -> Duration {
        // In a forked child, a thread that does not exist there may hold the lock.
        if self.process.is_here() { self.update(Expiry::left) } else { Duration::ZERO }
    }

    /// As [`LeaseState::left`], but ends nothing. The program must not act on the result.
    pub fn peek(&self) -> Duration {
        if self.process.is_here() { self.state.lock().peek() } else { Duration::ZERO }
    }

    /// Reports a loss of the lease from now on. Returns false if it may be over already.
    pub fn begin_use(&self) -> bool {
        self.raise_usage(Usage::InUse)
    }

    /// Relies on the lease from now on: once it was not renewed in time, it is lost for good. Returns false
    /// if it may be over already.
    pub fn rely(&self) -> bool {
        self.raise_usage(Usage::ReliedOn)
    }

    fn raise_usage(&self, usage: Usage) -> bool {
        self.process.is_here()
            && self.update(|state| {
                let lasts = !state.left().is_zero();
                if lasts {
                    state.usage = state.usage.max(usage);
                }
                lasts
            })
    }

    /// As [`LeaseState::rely`], but a waiter also gets false while too little time is left for a renewal. A
    /// lock that was acquired then would be lost at once.
    pub fn rely_if_renewable(&self) -> bool {
        (self.is_in_use() || self.left() >= self.ttl / 4) && self.rely()
    }

    /// Treats the lease as lost once this key is no longer attached to it. Only the first call counts.
    pub fn require_key(&self, key: String) {
        if self.process.is_here() {
            let _ = self.required_key.set(key);
        }
    }

    /// Whether the program uses the lease, or did so until its end. A waiter does not.
    pub fn is_in_use(&self) -> bool {
        self.process.is_here() && self.state.lock().usage >= Usage::InUse
    }

    /// Whether the lease is no longer renewed.
    pub fn is_over(&self) -> bool {
        !self.process.is_here() || self.state.lock().end.is_some()
    }

    /// Whether the lease has ended with the node or client that kept it.
    pub fn is_closed(&self) -> bool {
        self.process.is_here() && self.state.lock().end == Some(EndReason::Closed)
    }

    /// Stops renewing the lease, because the program releases it. Returns whether it was in time.
    pub fn end(&self) -> bool {
        self.process.is_here()
            && self.update(|state| {
                state.left();
                *state.end.get_or_insert(EndReason::Released) == EndReason::Released
            })
    }

    /// Records that the lease is no longer renewed. Returns whether the program has to be notified, because
    /// it used the lease.
    pub fn lose(&self) -> bool {
        self.end_as(EndReason::Lost)
    }

    /// Records that the node or client of the lease was closed.
    pub fn close(&self) {
        self.end_as(EndReason::Closed);
    }

    fn end_as(&self, end: EndReason) -> bool {
        self.update(|state| {
            let end = *state.end.get_or_insert(end);
            state.usage >= Usage::InUse && end != EndReason::Released
        })
    }

    /// Waits until the lease is no longer renewed.
    pub async fn ended(&self) {
        // It has no permits, so this fails once it is closed.
        let _ = self.over.acquire().await;
    }

    /// Renews the lease at this interval or more often, until it ends. Dropping the future loses it.
    pub async fn keep(&self, cluster: &impl LeaseBackend, interval: Duration) {
        let _over = CallOnDrop(Some(|| _ = self.lose()));
        tokio::select! {
            () = self.renew(cluster, interval) => {}
            () = self.key_lost(cluster, interval.min(KEY_CHECK_INTERVAL)) => {}
        }
    }

    async fn key_lost(&self, cluster: &impl LeaseBackend, interval: Duration) {
        loop {
            sleep(interval).await;
            // Not earlier, so that an uncontended lock does not wake this task.
            let Some(key) = self.required_key.get() else {
                self.required_key.wait().await;
                continue;
            };
            if cluster.is_key_lost(key, self.id, (self.ttl / 3).min(KEY_CHECK_TIMEOUT)).await {
                return;
            }
        }
    }

    async fn renew(&self, cluster: &impl LeaseBackend, interval: Duration) {
        // After a slow grant, the next tick may be too late.
        let mut pause =
            if self.peek() < self.ttl / 2 { Duration::ZERO } else { until_next_tick(now(), interval) };
        while let Some(wait) = self.at_most(pause) {
            if timeout(wait, self.ended()).await.is_ok() {
                break;
            }
            // A node that hangs must not use up all the time that is left.
            let Some(limit) = self.at_most(self.ttl / 3) else { break };
            pause = match self.renew_once(async { cluster.keep(self.id, limit).await }).await {
                Ok(()) => until_next_tick(now(), interval),
                Err(failure) if failure.code == FailureCode::LeaseNotFound => break,
                Err(failure) => {
                    if !failure.code.is_transient() {
                        // A cluster that refuses the renewal is available, so the deadline counts.
                        self.left();
                    }
                    self.ttl / 20 // there may be a leader again soon
                }
            };
        }
    }

    /// `request` must not have been sent yet.
    pub async fn renew_once<T>(
        &self,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(), Failure> {
        let began = now();
        request.await?;
        let mut state = self.state.lock();
        state.until = state.until.max(began + self.ttl);
        Ok(())
    }

    /// Returns the time, or what is left of the lease if the program relies on it. `None` if it is over.
    fn at_most(&self, time: Duration) -> Option<Duration> {
        let mut state = self.state.lock();
        let limit = if state.usage == Usage::ReliedOn { time.min(state.left()) } else { time };
        state.end.is_none().then_some(limit)
    }
}

/// Returns the time until the next renewal, which is `interval` at most. Each tick of a long interval is also
/// a tick of all shorter ones, so a process's renewals are due together and can share a request.
fn until_next_tick(now: Duration, interval: Duration) -> Duration {
    let unit = INTERVAL_UNIT.as_nanos();
    let Some(doublings) = (interval.as_nanos() / unit).checked_ilog2() else { return interval };
    let period = unit << doublings;
    Duration::from_nanos_u128(period - now.as_nanos() % period)
}

/// Calls a function when it is dropped.
pub struct CallOnDrop<F: FnOnce()>(pub Option<F>);

impl<F: FnOnce()> Drop for CallOnDrop<F> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call();
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::system::test_clock::TIMEOUT;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;
    use crate::leases::LeaseRegistry;

    /// The TTL of the leases that expire in a test.
    const TTL: Duration = Duration::from_secs(2);

    /// A cluster that returns this result for every renewal.
    struct FixedResult(Result<(), FailureCode>);

    impl LeaseBackend for FixedResult {
        async fn keep(&self, _: u64, _: Duration) -> Result<(), Failure> {
            self.0.map_err(|code| Failure::new(code, "as planned"))
        }

        async fn revoke(&self, _: u64, _: Duration) -> Result<(), Failure> {
            unreachable!("renewal revokes nothing")
        }
    }

    /// Renews a lease until `meanwhile` ends. Returns whether the program has to be notified.
    async fn reported(
        lease: &LeaseState,
        response: Result<(), FailureCode>,
        meanwhile: impl Future<Output = ()>,
    ) -> bool {
        let renewal = async {
            lease.keep(&FixedResult(response), lease.ttl() / 3).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = renewal => {}
            ended = timeout(2 * TIMEOUT, meanwhile) => ended.unwrap(),
        }
        lease.lose()
    }

    fn begun() -> LeaseState {
        LeaseState::new(1, TTL, Duration::ZERO)
    }

    #[tokio::test]
    async fn a_lease_lasts_until_the_program_ends_it() {
        // Less than half of it is left, so it is renewed at once.
        let lease = LeaseState::new(1, 3 * TIMEOUT, 2 * TIMEOUT);
        assert!(lease.rely());
        let end = async {
            while !lease.is_over() && lease.left() <= TIMEOUT {
                sleep(TTL / 20).await;
            }
            assert!(lease.end());
        };
        assert!(!reported(&lease, Ok(()), end).await);
    }

    #[tokio::test]
    async fn a_missed_renewal_is_reported_to_a_lease_holder() {
        let lease = begun();
        assert!(lease.rely());
        assert!(reported(&lease, Err(FailureCode::NoLeader), lease.ended()).await);
        assert!(lease.is_over() && !lease.end());
    }

    #[tokio::test]
    async fn a_waiter_keeps_its_lease_through_an_outage() {
        let lease = begun();
        let wait = async {
            sleep(2 * TTL).await;
            assert!(lease.left().is_zero() && !lease.rely() && !lease.is_over());
        };
        assert!(!reported(&lease, Err(FailureCode::NoLeader), wait).await);
    }

    /// Returns a lease in use whose local deadline has passed.
    fn overdue() -> LeaseState {
        let lease = begun();
        assert!(lease.begin_use());
        lease.state.lock().until = now();
        lease
    }

    #[tokio::test]
    async fn a_lease_in_use_outlasts_an_outage() {
        let lease = overdue();
        let outage = lease.keep(&FixedResult(Err(FailureCode::NoLeader)), TTL / 3);
        tokio::select! {
            () = outage => panic!("the renewal has stopped"),
            () = async {
                sleep(TTL / 4).await;
                assert!(lease.peek().is_zero());
                lease.renew_once(ready(Ok(()))).await.unwrap();
                assert!(!lease.left().is_zero() && lease.end());
            } => {}
        }
    }

    #[tokio::test]
    async fn a_loss_that_the_program_has_seen_is_final() {
        let asks: [fn(&LeaseState) -> bool; 3] =
            [|lease| !lease.left().is_zero(), LeaseState::rely_if_renewable, LeaseState::end];
        for is_held in asks {
            let lease = overdue();
            assert!(!is_held(&lease));
            timeout(TIMEOUT, lease.ended()).await.unwrap();
            lease.renew_once(ready(Ok(()))).await.unwrap();
            assert!(lease.left().is_zero() && lease.lose());
        }
    }

    #[tokio::test]
    async fn a_refused_renewal_ends_a_lease_in_use_at_its_deadline() {
        let lease = overdue();
        assert!(reported(&lease, Err(FailureCode::Unauthorized), lease.ended()).await);
    }

    #[tokio::test]
    async fn a_lease_that_the_cluster_revoked_is_reported_as_ended() {
        for begin in [LeaseState::rely, LeaseState::begin_use] {
            let lease = begun();
            assert!(begin(&lease));
            assert!(reported(&lease, Err(FailureCode::LeaseNotFound), lease.ended()).await);
        }
    }

    /// A cluster without a leader that reports the time of each renewal request.
    struct Leaderless(UnboundedSender<Duration>);

    impl LeaseBackend for Leaderless {
        async fn keep(&self, _: u64, _: Duration) -> Result<(), Failure> {
            let _ = self.0.send(now());
            Err(Failure::new(FailureCode::NoLeader, "as planned"))
        }

        async fn revoke(&self, _: u64, _: Duration) -> Result<(), Failure> {
            unreachable!("renewal revokes nothing")
        }
    }

    #[tokio::test]
    async fn a_failed_renewal_is_retried_soon() {
        let (asked, mut times) = unbounded_channel();
        tokio::spawn(async {
            LeaseState::new(1, TIMEOUT, TIMEOUT).keep(&Leaderless(asked), TIMEOUT / 3).await
        });
        let first = timeout(TIMEOUT, times.recv()).await.unwrap().unwrap();
        let pause = timeout(TIMEOUT, times.recv()).await.unwrap().unwrap() - first;
        assert!(pause < TIMEOUT / 8, "{pause:?}");
    }

    #[tokio::test]
    async fn leases_end_with_their_registry() {
        let registry = LeaseRegistry::default();
        let leases =
            [1, 2, 3].map(|id| registry.register(LeaseState::new(id, TIMEOUT, Duration::ZERO)).unwrap());
        let [held, waiting, released] = leases.each_ref().map(|lease| &lease.state);
        assert!(held.rely() && released.rely() && released.end());
        leases[2].set_revoked(); // the program itself revokes the lease that it has ended
        let revoked = Mutex::new(Vec::new());
        let revoke = |lease: raft_core::kv::LeaseId, _| {
            revoked.lock().push(lease.0);
            ready(Ok(0))
        };
        registry.close().run(TIMEOUT, revoke).await.unwrap();
        assert!(held.is_closed() && waiting.is_closed() && !released.is_closed());
        assert_eq!(*revoked.lock(), [1, 2]);
        assert_eq!([held, waiting, released].map(LeaseState::lose), [true, false, false]);
    }

    #[tokio::test]
    async fn an_unavailable_cluster_does_not_delay_closing() {
        let registry = LeaseRegistry::default();
        let lease = registry.register(begun()).unwrap();
        let began = now();
        registry.close().run(TTL, |_, _| std::future::pending()).await.unwrap_err();
        assert!(lease.state.is_closed() && (TTL..TIMEOUT).contains(&(now() - began)));
    }

    #[test]
    fn a_lease_that_is_about_to_expire_is_not_relied_on() {
        let requested = |ago| LeaseState::new(1, Duration::from_secs(1000), Duration::from_secs(ago));
        assert!(requested(600).rely_if_renewable());
        let late = requested(900);
        assert!(!late.rely_if_renewable() && !late.is_in_use());
        assert!(late.rely() && late.rely_if_renewable());
    }

    #[test]
    fn renewals_are_never_late_and_coincide_with_those_of_shorter_intervals() {
        let short = Duration::from_millis(250);
        let instant = Duration::from_nanos(1);
        for step in 1..500 {
            let (now, interval) = (Duration::from_millis(7919) * step, short + short * step / 7);
            let pause = until_next_tick(now, interval);
            assert!(pause <= interval && until_next_tick(now + pause, interval) > interval / 2);
            assert_eq!(until_next_tick(now + pause - instant, short), instant);
        }
        assert_eq!(until_next_tick(short, Duration::ZERO), Duration::ZERO);
    }
}
