//! Time limits by the machine's clock.

use std::future::pending;
use std::pin::pin;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::system::threads;

/// Waits for `work`, at most this long. Returns `None` if the time is up.
///
/// The caller's runtime may be one of a test, with a stopped clock: that jumps ahead whenever nothing else is
/// to do there, although the node works on other threads. A thread then waits for the rest of the time.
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
    // The thread ends with the time or with the first of these.
    let (_wanted, given_up) = channel::<()>();
    let (ring, mut rings) = oneshot::channel::<()>();
    threads::spawn("raft-clock", move || {
        let _ = given_up.recv_timeout(left);
        drop(ring);
    })
    .ok()?;
    tokio::select! {
        biased;
        done = work => Some(done),
        _ = &mut rings => None,
    }
}

/// Waits this long.
pub(crate) async fn sleep(time: Duration) {
    within(time, pending::<()>()).await;
}
