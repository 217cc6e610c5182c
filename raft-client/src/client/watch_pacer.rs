//! Limits how many of a client's watches begin or resume at the same time.
//!
//! If thousands begin at once, each takes longer than its timeout, and their retries keep it that way. A
//! watch chooses its endpoint only after the wait, so no queue forms for a node that hangs.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use raft_common::system::in_flight::InFlightGuard;

/// Up to this number of attempts begin without waiting. Further ones need a permit, of which there are just
/// as many.
const BURST: usize = 64;
/// How long an attempt holds its permit at most. Without a limit, an attempt that its caller no longer polls
/// would hold the permit forever.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct WatchPacer {
    /// The attempts that are in flight or wait.
    attempts: AtomicUsize,
    permits: Arc<Semaphore>,
    last_response: Mutex<Option<Instant>>,
}

/// Lets an attempt run. Dropping it lets the next one begin.
pub(super) struct Slot<'a> {
    _attempt: InFlightGuard<'a>,
    _release: Option<oneshot::Receiver<()>>,
}

impl Default for WatchPacer {
    fn default() -> WatchPacer {
        let permits = Arc::new(Semaphore::new(BURST));
        WatchPacer { attempts: AtomicUsize::new(0), permits, last_response: Mutex::default() }
    }
}

impl WatchPacer {
    /// Waits until an attempt may begin, or returns `None` at the deadline. While nodes respond to other
    /// watches, the queue advances, and waiting in it is no sign of an outage. So this postpones `deadline`
    /// by the time that it has waited before the latest response.
    pub(super) async fn slot(&self, deadline: &mut Instant) -> Option<Slot<'_>> {
        let mut counted_from = Instant::now();
        let mut admitted = pin!(self.admit());
        loop {
            let slot = timeout_at(*deadline, &mut admitted).await.ok();
            let last_response = *self.last_response.lock();
            let Some(response) = last_response.filter(|time| *time > counted_from) else { return slot };
            *deadline += response - counted_from;
            counted_from = response;
            if slot.is_some() {
                return slot;
            }
        }
    }

    /// Records that a node has served a watch, or has refused only that one.
    pub(super) fn record_response(&self) {
        *self.last_response.lock() = Some(Instant::now());
    }

    async fn admit(&self) -> Slot<'_> {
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
            let _ = timeout(PERMIT_TIMEOUT, holder.closed()).await;
        });
        // This fails only if the runtime has ended.
        let _ = granted.await;
        Slot { _attempt: attempt, _release: Some(release) }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Makes many attempts at once, which each get a response after `latency`. Returns the times at which
    /// those without a slot gave up.
    async fn burst(latency: Duration) -> Vec<Duration> {
        let (pacer, began) = (&WatchPacer::default(), Instant::now());
        let attempt = |_| async move {
            let Some(_slot) = pacer.slot(&mut (began + TIMEOUT)).await else { return Some(began.elapsed()) };
            sleep(latency).await;
            pacer.record_response();
            None
        };
        join_all((0..30 * BURST).map(attempt)).await.into_iter().flatten().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_times_out_while_the_queue_advances() {
        let began = Instant::now();
        assert_eq!(burst(TIMEOUT / 10).await.len(), 0);
        assert!(began.elapsed() > 2 * TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn without_responses_the_permits_expire_and_the_rest_time_out() {
        let timeouts = burst(10 * TIMEOUT).await;
        assert!((26 * BURST..=27 * BURST).contains(&timeouts.len()), "{}", timeouts.len());
        assert!(timeouts.iter().all(|time| *time == TIMEOUT));
    }
}
