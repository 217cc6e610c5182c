//! Timeouts in real time, independent of tokio's clock.

use std::future::pending;
use std::pin::pin;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

use raft_common::system::threads;

/// Waits for `work`, at most this long. Returns `None` on timeout.
pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let begun = Instant::now();
    let mut work = pin!(work);
    if let Ok(done) = timeout(limit, &mut work).await {
        return Some(done);
    }
    within_real_time(limit.saturating_sub(begun.elapsed()), work).await
}

/// As [`within`], until a deadline. It does not read the clock.
pub(crate) async fn before<T>(deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    if let Ok(done) = timeout_at(deadline.into(), &mut work).await {
        return Some(done);
    }
    within_real_time(deadline.saturating_duration_since(Instant::now()), work).await
}

/// The caller may be a test with tokio's paused clock, which advances whenever that runtime is idle, even
/// though the node is working on other threads. A thread then waits for the remaining time.
async fn within_real_time<T>(left: Duration, work: impl Future<Output = T>) -> Option<T> {
    if left.is_zero() {
        return None;
    }
    // The thread ends on timeout, or when this sender is dropped.
    let (_wanted, cancelled) = channel::<()>();
    let (expiry_sender, mut expired) = oneshot::channel::<()>();
    threads::spawn("raft-clock", move || {
        let _ = cancelled.recv_timeout(left);
        drop(expiry_sender);
    })
    .ok()?;
    tokio::select! {
        biased;
        done = work => Some(done),
        _ = &mut expired => None,
    }
}

/// Waits this long.
pub(crate) async fn sleep(time: Duration) {
    within(time, pending::<()>()).await;
}
