//! Limits the total memory of large bodies, so that many slow clients cannot use it all. Requests and
//! responses have separate budgets, so that slow readers do not block writes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::problem::{Code, Problem};
use crate::api::figures::Figure;

/// Smaller bodies are not counted, because the limit on requests under way is enough for them.
pub(crate) const SMALL: usize = 64 << 10;
/// The default total for all larger bodies of one budget.
pub(crate) const TOTAL: usize = 256 << 20;
/// What a listing reserves before its size is known: about a page of the store.
pub(crate) const LISTING: usize = 8 << 20;
/// How long a request waits for memory.
const PATIENCE: Duration = Duration::from_secs(2);
/// One permit of the semaphore is one KiB.
const UNIT: usize = 1 << 10;

/// Memory that is reserved for one body.
#[derive(Debug)]
pub(crate) struct Grant {
    permit: OwnedSemaphorePermit,
    refused: Arc<Figure>,
}

impl Grant {
    /// Changes the reservation to `bytes`.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Problem> {
        let held = self.permit.num_permits();
        let wanted = bytes.div_ceil(UNIT);
        if wanted <= held {
            drop(self.permit.split(held - wanted));
            return Ok(());
        }
        let missing = u32::try_from(wanted - held).unwrap_or(u32::MAX);
        let more = Arc::clone(self.permit.semaphore()).try_acquire_many_owned(missing);
        self.permit.merge(more.map_err(|_| busy(&self.refused))?);
        Ok(())
    }
}

/// The memory for the large requests of a server, or for its large responses.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    total: usize,
    left: Arc<Semaphore>,
    refused: Arc<Figure>,
}

/// The budgets of a node.
#[derive(Clone, Debug)]
pub(crate) struct Budgets {
    pub(crate) requests: Budget,
    pub(crate) answers: Budget,
    /// Memory for long values that the node copies from its store.
    pub(crate) copies: Budget,
}

impl Budgets {
    /// Budgets of `each` bytes.
    pub(crate) fn new(each: usize) -> Budgets {
        Budgets { requests: Budget::new(each), answers: Budget::new(each), copies: Budget::new(each) }
    }
}

impl Budget {
    /// A budget of `total` bytes.
    pub(crate) fn new(total: usize) -> Budget {
        Budget { total, left: Arc::new(Semaphore::new(total / UNIT)), refused: Arc::default() }
    }

    /// Returns how many bytes are reserved.
    pub(crate) fn used(&self) -> u64 {
        self.total.saturating_sub(self.left.available_permits() * UNIT) as u64
    }

    /// Returns how often there was not enough memory.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.get()
    }

    /// Reserves memory. Returns `None` for small sizes, which are not counted.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn take(&self, bytes: usize) -> Result<Option<Grant>, Problem> {
        if bytes <= SMALL { Ok(None) } else { self.take_any(bytes).map(Some) }
    }

    /// Reserves memory, however little it is.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn take_any(&self, bytes: usize) -> Result<Grant, Problem> {
        match Arc::clone(&self.left).try_acquire_many_owned(units(bytes.max(1))) {
            Ok(permit) => Ok(self.grant(permit)),
            Err(_) => Err(busy(&self.refused)),
        }
    }

    /// Reserves memory, and waits for a while if others hold too much.
    ///
    /// # Errors
    /// 429 if others still hold too much after that.
    pub(crate) async fn wait(&self, bytes: usize) -> Result<Grant, Problem> {
        if let Ok(permit) = Arc::clone(&self.left).try_acquire_many_owned(units(bytes)) {
            return Ok(self.grant(permit));
        }
        let acquiring = Arc::clone(&self.left).acquire_many_owned(units(bytes));
        match tokio::time::timeout(PATIENCE, acquiring).await {
            Ok(Ok(permit)) => Ok(self.grant(permit)),
            Ok(Err(_)) | Err(_) => Err(busy(&self.refused)),
        }
    }

    /// Reserves memory for an answer of this size. If the request has waited for memory, adjusts that.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn fit(&self, waited_for: Option<Grant>, bytes: usize) -> Result<Option<Grant>, Problem> {
        let Some(mut grant) = waited_for else { return self.take(bytes) };
        grant.resize(bytes)?;
        Ok(Some(grant))
    }

    fn grant(&self, permit: OwnedSemaphorePermit) -> Grant {
        Grant { permit, refused: Arc::clone(&self.refused) }
    }
}

fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX)
}

fn busy(refused: &Figure) -> Problem {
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
        let budget = Budget::new(TOTAL);
        assert!(budget.take(SMALL).unwrap().is_none());
        let mut all = budget.take(TOTAL).unwrap().unwrap();
        assert_eq!(budget.take(SMALL + 1).unwrap_err().code, Code::Overloaded);
        assert!(budget.take(SMALL).unwrap().is_none(), "small ones go on");
        all.resize(TOTAL / 2).unwrap();
        let _half = budget.take(TOTAL / 2).unwrap().unwrap();
        assert!(budget.take(SMALL + 1).is_err());
        assert!(all.resize(TOTAL / 2 + 1).is_err(), "a page can be larger as JSON than in the store");
        all.resize(TOTAL / 4).unwrap();
        all.resize(TOTAL / 2).unwrap();
        drop(all);
        assert_eq!((budget.used(), budget.refused()), ((TOTAL / 2) as u64, 3));
        assert!(budget.take(TOTAL / 2).is_ok());
    }
}
