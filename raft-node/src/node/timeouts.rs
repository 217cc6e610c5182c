//! Timeouts in real time, independent of tokio's clock.

use std::future::pending;
use std::pin::pin;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::timeout;

use raft_common::system::threads;

/// Waits for `work`, at most this long. Returns `None` on timeout.
///
/// The caller may be a test with tokio's paused clock, which advances whenever that runtime is idle, even
/// though the node is working on other threads. A thread then waits for the remaining time.
pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let begun = Instant::now();
    let mut work = pin!(work);
    if let Ok(done) = timeout(limit, &mut work).await {
        return Some(done);
    }
    let left = limit.saturating_sub(begun.elapsed());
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
