//! The timeout of tests, and a clock for those that use real sockets.

use std::cell::Cell;
use std::time::Duration;

/// The limit for anything that a test expects to happen. A passing test never waits that long.
pub const TIMEOUT: Duration = Duration::from_mins(1);

thread_local! {
    static IS_IN_USE: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread's test uses this clock. Background tasks then run on its runtime, to share the clock.
pub(crate) fn is_in_use() -> bool {
    IS_IN_USE.get()
}

/// Makes tokio's time advance only while the test is idle, so that a slow or busy host adds nothing to it.
///
/// A clock that is only paused would jump to the next timeout while data is still in a socket. This one
/// advances in small steps, and leaves the kernel and other threads real time in each.
pub fn count_only_idle_time() {
    const STEP: Duration = Duration::from_millis(2);
    tokio::time::pause();
    IS_IN_USE.set(true);
    tokio::spawn(async {
        loop {
            tokio::time::sleep(STEP).await;
            std::thread::sleep(STEP / 2);
        }
    });
}
