//! Tells a request whether its HTTP/1 client may have disconnected.
//!
//! The server cannot cancel such a request, because the client may only have closed its sending side.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

tokio::task_local! {
    static CURRENT: DisconnectFlag;
}

/// Whether the client of one connection may have disconnected. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(crate) struct DisconnectFlag(Arc<AtomicBool>);

impl DisconnectFlag {
    pub(crate) fn set(&self, may_have_disconnected: bool) {
        self.0.store(may_have_disconnected, Ordering::Relaxed);
    }

    /// Makes this the flag of all requests that `serving` handles.
    pub(crate) fn scope<F: Future>(self, serving: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, serving)
    }
}

/// Returns the flag of the current request. It is false for other protocols, which cancel their requests.
pub(crate) fn client_may_have_disconnected() -> bool {
    CURRENT.try_with(|flag| flag.0.load(Ordering::Relaxed)).unwrap_or(false)
}
