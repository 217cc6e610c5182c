//! Combines the renewals that are due together into one request, and so into one log entry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft_core::kv::LeaseId;
use raft_fork::sync::Mutex;
use tokio::sync::OnceCell;
use tokio::time::sleep;

use crate::failure::Failure;

/// The maximum number of leases in one request.
pub const MAX_BATCH: usize = 1000;
/// The longest time for which a renewal waits for others.
const MAX_DELAY: Duration = Duration::from_millis(10);

/// Holds the batch that renewals can still join.
#[derive(Debug, Default)]
pub struct RenewalBatcher(Mutex<Arc<Batch>>);

#[derive(Debug, Default)]
struct Batch {
    /// Each lease with the timeout of its renewal.
    leases: Mutex<Vec<(LeaseId, Duration)>>,
    renewed: OnceCell<Result<BTreeSet<LeaseId>, Failure>>,
}

impl RenewalBatcher {
    /// Returns whether the lease was renewed. One caller's `send` renews the whole batch, and returns the
    /// renewed leases. If that caller is cancelled, another one takes over.
    pub async fn renew<F>(
        &self,
        lease: LeaseId,
        timeout: Duration,
        send: impl FnOnce(Vec<LeaseId>, Duration) -> F,
    ) -> Result<bool, Failure>
    where
        F: Future<Output = Result<Vec<LeaseId>, Failure>>,
    {
        let batch = self.join(lease, timeout);
        sleep(MAX_DELAY.min(timeout / 20)).await;
        self.close(&batch);
        let renewed = batch.renewed.get_or_init(|| async {
            let (leases, timeouts): (Vec<_>, Vec<_>) = batch.leases.lock().iter().copied().unzip();
            Ok(send(leases, timeouts.into_iter().fold(timeout, Duration::min)).await?.into_iter().collect())
        });
        renewed.await.as_ref().map(|renewed| renewed.contains(&lease)).map_err(Failure::clone)
    }

    fn join(&self, lease: LeaseId, timeout: Duration) -> Arc<Batch> {
        let mut open = self.0.lock();
        if open.leases.lock().len() == MAX_BATCH {
            *open = Arc::default();
        }
        open.leases.lock().push((lease, timeout));
        Arc::clone(&open)
    }

    /// A caller counts the TTL from its call, so it must not join a request that was sent before.
    fn close(&self, batch: &Arc<Batch>) {
        let mut open = self.0.lock();
        if Arc::ptr_eq(&open, batch) {
            *open = Arc::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::future::join_all;
    use tokio::time::timeout;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    #[tokio::test(start_paused = true)]
    async fn each_lease_gets_its_result_from_a_batch_of_bounded_size() {
        let batcher = RenewalBatcher::default();
        let sizes = Mutex::new(Vec::new());
        let send = |leases: Vec<LeaseId>, _| {
            sizes.lock().push(leases.len());
            ready(Ok(leases.into_iter().filter(|lease| lease.0 % 2 == 0).collect()))
        };
        for (count, expected) in [(999, &[999][..]), (1000, &[MAX_BATCH]), (1001, &[1, MAX_BATCH])] {
            let results = join_all((0..count).map(|id| batcher.renew(LeaseId(id), TIMEOUT, send))).await;
            assert_eq!(results, (0..count).map(|id| Ok(id % 2 == 0)).collect::<Vec<_>>());
            sizes.lock().sort_unstable();
            assert_eq!(std::mem::take(&mut *sizes.lock()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn another_caller_takes_over_from_a_cancelled_one() {
        let batcher = RenewalBatcher::default();
        let cancelled = timeout(TIMEOUT / 2, batcher.renew(LeaseId(1), TIMEOUT, |_, _| pending()));
        let other = batcher.renew(LeaseId(2), TIMEOUT, |leases, _| ready(Ok(leases)));
        let (cancelled, other) = tokio::join!(biased; cancelled, other);
        assert_eq!((cancelled.is_err(), other), (true, Ok(true)));
    }
}
