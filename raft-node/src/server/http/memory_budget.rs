//! Limits the total memory of large bodies, so that many slow clients cannot use it all. Requests and
//! responses have separate budgets, so that slow readers do not block writes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::problem::{Code, Problem};
use crate::api::figures::Figure;

/// Smaller bodies are not counted, because the limit on requests in flight is enough for them.
pub(crate) const SMALL_BODY_BYTES: usize = 64 << 10;
/// The default total for all larger bodies of one budget.
pub(crate) const DEFAULT_BUDGET_BYTES: usize = 256 << 20;
/// What a listing reserves before its size is known: about a page of the store.
pub(crate) const LISTING_BYTES: usize = 8 << 20;
/// How long a request waits for memory.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// One permit of the semaphore is one KiB.
const PERMIT_BYTES: usize = 1 << 10;

/// Memory that is reserved for one body.
#[derive(Debug)]
pub(crate) struct Reservation {
    permit: OwnedSemaphorePermit,
    refused: Arc<Figure>,
}

impl Reservation {
    /// Changes the reservation to `bytes`.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Problem> {
        let held = self.permit.num_permits();
        let wanted = bytes.div_ceil(PERMIT_BYTES);
        if wanted <= held {
            drop(self.permit.split(held - wanted));
            return Ok(());
        }
        let missing = u32::try_from(wanted - held).unwrap_or(u32::MAX);
        let more = Arc::clone(self.permit.semaphore()).try_acquire_many_owned(missing);
        self.permit.merge(more.map_err(|_| overloaded(&self.refused))?);
        Ok(())
    }
}

/// The memory for the large requests of a server, or for its large responses.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget {
    total: usize,
    available: Arc<Semaphore>,
    refused: Arc<Figure>,
}

/// The budgets of a node.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudgets {
    pub(crate) requests: MemoryBudget,
    pub(crate) responses: MemoryBudget,
    /// Memory for long values that the node copies from its store.
    pub(crate) copies: MemoryBudget,
}

impl MemoryBudgets {
    /// Budgets of `each` bytes.
    pub(crate) fn new(each: usize) -> MemoryBudgets {
        MemoryBudgets {
            requests: MemoryBudget::new(each),
            responses: MemoryBudget::new(each),
            copies: MemoryBudget::new(each),
        }
    }
}

impl MemoryBudget {
    /// A budget of `total` bytes.
    pub(crate) fn new(total: usize) -> MemoryBudget {
        MemoryBudget {
            total,
            available: Arc::new(Semaphore::new(total / PERMIT_BYTES)),
            refused: Arc::default(),
        }
    }

    /// Returns how many bytes are reserved.
    pub(crate) fn used(&self) -> u64 {
        self.total.saturating_sub(self.available.available_permits() * PERMIT_BYTES) as u64
    }

    /// Returns how often there was not enough memory.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.get()
    }

    /// Reserves memory. Returns `None` for small sizes, which are not counted.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn take(&self, bytes: usize) -> Result<Option<Reservation>, Problem> {
        if bytes <= SMALL_BODY_BYTES { Ok(None) } else { self.try_reserve(bytes).map(Some) }
    }

    /// Reserves memory, however little it is.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Result<Reservation, Problem> {
        match Arc::clone(&self.available).try_acquire_many_owned(units(bytes.max(1))) {
            Ok(permit) => Ok(self.reservation(permit)),
            Err(_) => Err(overloaded(&self.refused)),
        }
    }

    /// Reserves memory, and waits for a while if others hold too much.
    ///
    /// # Errors
    /// 429 if others still hold too much after that.
    pub(crate) async fn wait(&self, bytes: usize) -> Result<Reservation, Problem> {
        if let Ok(permit) = Arc::clone(&self.available).try_acquire_many_owned(units(bytes)) {
            return Ok(self.reservation(permit));
        }
        let acquiring = Arc::clone(&self.available).acquire_many_owned(units(bytes));
        match tokio::time::timeout(WAIT_TIMEOUT, acquiring).await {
            Ok(Ok(permit)) => Ok(self.reservation(permit)),
            Ok(Err(_)) | Err(_) => Err(overloaded(&self.refused)),
        }
    }

    /// Reserves memory for a response of this size. If the request has waited for memory, adjusts that.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn fit(
        &self,
        reserved: Option<Reservation>,
        bytes: usize,
    ) -> Result<Option<Reservation>, Problem> {
        let Some(mut reservation) = reserved else { return self.take(bytes) };
        reservation.resize(bytes)?;
        Ok(Some(reservation))
    }

    fn reservation(&self, permit: OwnedSemaphorePermit) -> Reservation {
        Reservation { permit, refused: Arc::clone(&self.refused) }
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX)
}

fn overloaded(refused: &Figure) -> Problem {
    refused.add_one();
    Problem::new(
        Code::Overloaded,
        "too many large requests and responses are under way on this node: try again later",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_bodies_share_what_there_is() {
        let budget = MemoryBudget::new(DEFAULT_BUDGET_BYTES);
        assert!(budget.take(SMALL_BODY_BYTES).unwrap().is_none());
        let mut all = budget.take(DEFAULT_BUDGET_BYTES).unwrap().unwrap();
        assert_eq!(budget.take(SMALL_BODY_BYTES + 1).unwrap_err().code, Code::Overloaded);
        assert!(budget.take(SMALL_BODY_BYTES).unwrap().is_none(), "small ones go on");
        all.resize(DEFAULT_BUDGET_BYTES / 2).unwrap();
        let _half = budget.take(DEFAULT_BUDGET_BYTES / 2).unwrap().unwrap();
        assert!(budget.take(SMALL_BODY_BYTES + 1).is_err());
        assert!(
            all.resize(DEFAULT_BUDGET_BYTES / 2 + 1).is_err(),
            "a page can be larger as JSON than in the store"
        );
        all.resize(DEFAULT_BUDGET_BYTES / 4).unwrap();
        all.resize(DEFAULT_BUDGET_BYTES / 2).unwrap();
        drop(all);
        assert_eq!((budget.used(), budget.refused()), ((DEFAULT_BUDGET_BYTES / 2) as u64, 3));
        assert!(budget.take(DEFAULT_BUDGET_BYTES / 2).is_ok());
    }
}
