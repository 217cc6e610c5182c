//! A clock for tests of timeouts that use real sockets.

use std::time::Duration;

/// Makes tokio's time advance only while the test is idle, so that a slow or busy host adds nothing to it.
///
/// A clock that is only paused would jump to the next timeout while data is still in a socket. This one
/// advances in small steps, and leaves the kernel and other threads real time in each.
pub(crate) fn count_only_idle_time() {
    const STEP: Duration = Duration::from_millis(2);
    tokio::time::pause();
    tokio::spawn(async {
        loop {
            tokio::time::sleep(STEP).await;
            std::thread::sleep(STEP / 2);
        }
    });
}
