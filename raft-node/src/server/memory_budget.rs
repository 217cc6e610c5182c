//! Limits the total memory of large bodies, so that many slow clients cannot use it all. Requests and
//! responses have separate budgets, so that slow readers do not block writes.
//!
//! The size of a response is known only as it is produced, so its reservation grows. One reservation at a
//! time may exceed the budget. That serves a response of any size, and prevents a deadlock between
//! reservations that wait for each other's memory.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::api::metrics::AtomicMetric;

/// Smaller bodies are not counted, because the limit on requests in flight is enough for them.
pub(crate) const SMALL_BODY_BYTES: usize = 64 << 10;
/// The default total for all larger bodies of one budget.
pub(crate) const DEFAULT_BUDGET_BYTES: usize = 256 << 20;
/// What a listing reserves before its size is known: about a page of the store.
pub(crate) const LISTING_BYTES: usize = 8 << 20;
/// One permit of the semaphore is one KiB.
const PERMIT_BYTES: usize = 1 << 10;

/// Why a request got no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MemoryError {
    /// The request had no effect.
    #[error("too many large requests and responses are under way on this node: try again later")]
    Exhausted,
    /// The request was a write, and must not be reported as refused.
    #[error(
        "the request was executed, but its response of {bytes} bytes was dropped, because other responses \
         use all of max-buffer-mib: send fewer such requests at once"
    )]
    ResultDropped { bytes: usize },
}

/// Memory that is reserved for one body.
#[derive(Debug)]
pub(crate) struct Reservation {
    permit: OwnedSemaphorePermit,
    /// The right to exceed the budget, if this reservation has it.
    overdraft: Option<OwnedSemaphorePermit>,
    shared: Arc<Shared>,
}

impl Reservation {
    /// Whether a reservation exceeds the budget, so that others may be waiting for memory.
    pub(crate) fn is_budget_exhausted(&self) -> bool {
        self.shared.overdraft.available_permits() == 0
    }

    /// Whether the reservation may grow to any size without waiting.
    #[cfg(feature = "etcd")]
    pub(crate) fn has_overdraft(&self) -> bool {
        self.overdraft.is_some()
    }

    /// Changes the reservation to `bytes`. Waits until they are available, or until this reservation may
    /// exceed the budget.
    async fn resize(&mut self, bytes: usize) {
        let held = self.permit.num_permits();
        let wanted = units(bytes) as usize;
        if wanted <= held {
            self.overdraft = None;
            return drop(self.permit.split(held - wanted));
        }
        if self.overdraft.is_some() {
            return;
        }
        let more = Arc::clone(&self.shared.available).acquire_many_owned((wanted - held) as u32);
        tokio::select! {
            biased;
            Ok(more) = more, if bytes <= self.shared.total => self.permit.merge(more),
            overdraft = Arc::clone(&self.shared.overdraft).acquire_owned() => self.overdraft = overdraft.ok(),
        }
    }
}

/// The memory for the large requests of a server, or for its large responses.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    total: usize,
    available: Arc<Semaphore>,
    /// Has one permit.
    overdraft: Arc<Semaphore>,
    /// How long a request waits for memory.
    wait_timeout: Duration,
    refused: AtomicMetric,
}

/// The budgets of a node.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudgets {
    pub(crate) requests: MemoryBudget,
    pub(crate) responses: MemoryBudget,
    /// Memory for long values that the node copies from its store.
    pub(crate) copies: MemoryBudget,
    /// Memory for the responses to writes. See [`MemoryBudgets::reserve_result`].
    pub(crate) results: MemoryBudget,
    /// Memory for listings that are read to find out whether they are small. See [`MemoryBudgets::listing`].
    trials: MemoryBudget,
}

impl MemoryBudgets {
    /// Budgets of `each` bytes, for which a request waits up to `wait_timeout`.
    pub(crate) fn new(each: usize, wait_timeout: Duration) -> MemoryBudgets {
        let budget = || MemoryBudget::with_timeout(each, wait_timeout);
        let trials = MemoryBudget::with_timeout(LISTING_BYTES, wait_timeout);
        MemoryBudgets { requests: budget(), responses: budget(), copies: budget(), results: budget(), trials }
    }

    /// Reads a listing, and returns it with its memory. While it waits for that memory, it is read on trial:
    /// a small listing needs none, so slow readers cannot hold it up. A large one is dropped, and read again.
    ///
    /// # Errors
    /// The error of `read`, or `Exhausted` if others hold too much for too long.
    pub(crate) async fn listing<T, E: From<MemoryError>, F: Future<Output = Result<T, E>>>(
        &self,
        read: impl Fn() -> F,
        length: fn(&T) -> usize,
    ) -> Result<(T, Option<Reservation>), E> {
        let trial = async {
            let _page = self.trials.wait(LISTING_BYTES).await.ok()?;
            Some(read().await).filter(|read| !read.as_ref().is_ok_and(|it| length(it) > SMALL_BODY_BYTES))
        };
        let page = tokio::select! {
            biased;
            page = self.responses.wait(LISTING_BYTES) => page?,
            Some(small) = trial => return Ok((small?, None)),
        };
        let listing = read().await?;
        let reservation = self.responses.fit(Some(page), length(&listing)).await?;
        Ok((listing, reservation))
    }

    /// Reserves memory for the response to a write that was applied. It cannot wait, because it exists
    /// already and cannot be produced again.
    ///
    /// # Errors
    /// `ResultDropped` if others hold too much. `Exhausted` would tell the client that the write had no
    /// effect.
    pub(crate) fn reserve_result(&self, bytes: usize) -> Result<Option<Reservation>, MemoryError> {
        self.results.take(bytes.min(self.results.0.total)).map_err(|_| MemoryError::ResultDropped { bytes })
    }
}

impl MemoryBudget {
    /// A budget of `total` bytes, for which no request waits.
    pub(crate) fn new(total: usize) -> MemoryBudget {
        MemoryBudget::with_timeout(total, Duration::ZERO)
    }

    fn with_timeout(total: usize, wait_timeout: Duration) -> MemoryBudget {
        MemoryBudget(Arc::new(Shared {
            total,
            available: Arc::new(Semaphore::new(total / PERMIT_BYTES)),
            overdraft: Arc::new(Semaphore::new(1)),
            wait_timeout,
            refused: AtomicMetric::default(),
        }))
    }

    /// Returns how many bytes are reserved, without those that exceed the budget.
    pub(crate) fn used(&self) -> u64 {
        self.0.total.saturating_sub(self.0.available.available_permits() * PERMIT_BYTES) as u64
    }

    /// Returns how often there was not enough memory.
    pub(crate) fn refused(&self) -> u64 {
        self.0.refused.get()
    }

    /// Whether [`MemoryBudget::fit`] would have to wait for a new reservation of this size.
    #[cfg(feature = "etcd")]
    pub(crate) fn must_wait(&self, bytes: usize) -> bool {
        bytes > SMALL_BODY_BYTES && !self.has_capacity(bytes) && self.0.overdraft.available_permits() == 0
    }

    /// Whether [`MemoryBudget::wait`] would return at once.
    #[cfg(feature = "etcd")]
    pub(crate) fn has_capacity(&self, bytes: usize) -> bool {
        self.0.available.available_permits() >= units(bytes) as usize
    }

    /// Reserves memory. Returns `None` for small sizes, which are not counted.
    ///
    /// # Errors
    /// `Exhausted` if others hold too much.
    pub(crate) fn take(&self, bytes: usize) -> Result<Option<Reservation>, MemoryError> {
        if bytes <= SMALL_BODY_BYTES { Ok(None) } else { self.try_reserve(bytes).map(Some) }
    }

    /// Reserves memory, however little it is.
    ///
    /// # Errors
    /// `Exhausted` if others hold too much.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Result<Reservation, MemoryError> {
        self.try_acquire(units(bytes.max(1))).ok_or_else(|| self.overloaded())
    }

    /// Reserves memory, and waits for a while if others hold too much.
    ///
    /// # Errors
    /// `Exhausted` if others still hold too much after that.
    pub(crate) async fn wait(&self, bytes: usize) -> Result<Reservation, MemoryError> {
        if let Some(reservation) = self.try_acquire(units(bytes)) {
            return Ok(reservation);
        }
        let acquiring = Arc::clone(&self.0.available).acquire_many_owned(units(bytes));
        match timeout(self.0.wait_timeout, acquiring).await {
            Ok(Ok(permit)) => Ok(self.reservation(permit)),
            Ok(Err(_)) | Err(_) => Err(self.overloaded()),
        }
    }

    /// Changes a reservation to `bytes`, or creates it unless the size is small. Waits without a time limit.
    /// The size may exceed the budget.
    pub(crate) async fn resize(&self, reservation: &mut Option<Reservation>, bytes: usize) {
        if reservation.is_none() && bytes > SMALL_BODY_BYTES {
            *reservation = self.try_acquire(0);
        }
        if let Some(reservation) = reservation {
            Box::pin(reservation.resize(bytes)).await;
        }
    }

    /// As [`MemoryBudget::resize`], with a time limit.
    ///
    /// # Errors
    /// `Exhausted` if others still hold too much after that.
    pub(crate) async fn fit(
        &self,
        mut reservation: Option<Reservation>,
        bytes: usize,
    ) -> Result<Option<Reservation>, MemoryError> {
        if reservation.is_some() || bytes > SMALL_BODY_BYTES {
            let resizing = Box::pin(timeout(self.0.wait_timeout, self.resize(&mut reservation, bytes)));
            resizing.await.map_err(|_| self.overloaded())?;
        }
        Ok(reservation)
    }

    fn try_acquire(&self, units: u32) -> Option<Reservation> {
        let permit = Arc::clone(&self.0.available).try_acquire_many_owned(units);
        permit.ok().map(|permit| self.reservation(permit))
    }

    fn reservation(&self, permit: OwnedSemaphorePermit) -> Reservation {
        Reservation { permit, overdraft: None, shared: Arc::clone(&self.0) }
    }

    fn overloaded(&self) -> MemoryError {
        self.0.refused.add_one();
        MemoryError::Exhausted
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const TOTAL: usize = DEFAULT_BUDGET_BYTES;

    #[tokio::test(start_paused = true)]
    async fn large_bodies_share_the_budget() {
        let budget = MemoryBudget::new(TOTAL);
        let all = budget.take(TOTAL).unwrap();
        assert_eq!(budget.take(SMALL_BODY_BYTES + 1).unwrap_err(), MemoryError::Exhausted);
        assert!(budget.take(SMALL_BODY_BYTES).unwrap().is_none(), "small ones are not counted");
        let half = budget.fit(all, TOTAL / 2).await.unwrap();
        let _other_half = budget.take(TOTAL / 2).unwrap().unwrap();
        assert!(budget.wait(1).await.is_err());
        drop(half);
        assert_eq!((budget.used(), budget.refused()), ((TOTAL / 2) as u64, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_large_listing_waits_for_slow_readers() {
        let budgets = MemoryBudgets::new(TOTAL, Duration::from_secs(5));
        let list = |bytes: usize| {
            budgets.listing(move || async move { Ok::<_, MemoryError>(bytes) }, |bytes| *bytes)
        };
        let slow_readers = budgets.responses.take(TOTAL).unwrap();
        assert_matches!(list(SMALL_BODY_BYTES).await, Ok((SMALL_BODY_BYTES, None)));
        assert_eq!(list(SMALL_BODY_BYTES + 1).await.unwrap_err(), MemoryError::Exhausted);
        let (large, ()) = tokio::join!(list(1 << 20), async { drop(slow_readers) });
        assert_eq!((large.as_ref().unwrap().0, budgets.responses.used()), (1 << 20, 1 << 20));
    }

    #[tokio::test(start_paused = true)]
    async fn one_reservation_at_a_time_exceeds_the_budget() {
        let budget = MemoryBudget::with_timeout(TOTAL, Duration::from_secs(5));
        let (first, second) = (budget.take(TOTAL / 2).unwrap(), budget.take(TOTAL / 2).unwrap());
        let oversized = budget.fit(first, 3 * TOTAL).await.unwrap();
        assert!(second.as_ref().unwrap().is_budget_exhausted());
        assert_eq!(budget.fit(None, TOTAL).await.unwrap_err(), MemoryError::Exhausted);
        let (second, ()) = tokio::join!(budget.fit(second, 2 * TOTAL), async { drop(oversized) });
        drop(second.unwrap());
        assert_eq!(budget.used(), 0);
        assert!(!budget.try_reserve(1).unwrap().is_budget_exhausted());
    }
}
