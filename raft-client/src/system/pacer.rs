//! Limits how many attempts of a burst are in flight.
//!
//! If thousands begin at once, each takes longer than its timeout, and their retries keep it that way.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::in_flight::InFlightGuard;

/// So many attempts begin at once. As many again can hold a permit.
const BURST: usize = 32;

#[derive(Debug)]
pub(crate) struct Pacer {
    /// The attempts that are in flight or wait.
    attempts: AtomicUsize,
    permits: Arc<Semaphore>,
}

/// Lets an attempt run. Dropping it lets the next one begin.
pub(crate) struct Slot<'a> {
    _attempt: InFlightGuard<'a>,
    _release: Option<oneshot::Receiver<()>>,
}

impl Default for Pacer {
    fn default() -> Pacer {
        Pacer { attempts: AtomicUsize::new(0), permits: Arc::new(Semaphore::new(BURST)) }
    }
}

impl Pacer {
    /// Waits until an attempt may begin. A task of the current runtime holds its permit, for `limit` at most,
    /// so that a caller which is no longer polled cannot block the others.
    pub(crate) async fn slot(&self, limit: Duration) -> Slot<'_> {
        let attempt = InFlightGuard::begin(&self.attempts);
        if self.attempts.load(Ordering::Relaxed) <= BURST {
            return Slot { _attempt: attempt, _release: None };
        }
        let (grant, granted) = oneshot::channel();
        let (mut holder, release) = oneshot::channel();
        let permits = Arc::clone(&self.permits);
        tokio::spawn(async move {
            let _permit = tokio::select! {
                permit = permits.acquire() => permit,
                () = holder.closed() => return,
            };
            let _ = grant.send(());
            let _ = timeout(limit, holder.closed()).await;
        });
        // This fails only if the runtime has ended.
        let _ = granted.await;
        Slot { _attempt: attempt, _release: Some(release) }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::Instant;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn an_attempt_waits_until_another_ends_or_exceeds_its_limit() {
        let (pacer, began) = (Pacer::default(), Instant::now());
        let mut slots = Vec::new();
        for _ in 0..2 * BURST {
            slots.push(pacer.slot(LIMIT).await);
        }
        assert!(pacer.slot(LIMIT).now_or_never().is_none());
        slots.pop();
        slots.push(pacer.slot(LIMIT).await);
        assert_eq!(began.elapsed(), Duration::ZERO);
        drop(pacer.slot(LIMIT).await);
        assert_eq!(began.elapsed(), LIMIT);
    }
}
