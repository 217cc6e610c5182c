//! Tells the event loop whether the client of a request is still there.
//!
//! The server does not drop such a request. A client may only have closed its sending side, and a cancelled
//! HTTP/2 request must count for its connection's limits until the node has handled it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::error::RequestError;

tokio::task_local! {
    static CURRENT: DisconnectFlag;
}

/// Belongs to a connection, or in HTTP/2 to a request. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(crate) struct DisconnectFlag(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    may_have_disconnected: AtomicBool,
    has_cancelled: AtomicBool,
}

impl DisconnectFlag {
    /// Returns the flag of the current request. An embedded node's calls have none.
    pub(crate) fn current() -> Option<DisconnectFlag> {
        CURRENT.try_with(DisconnectFlag::clone).ok()
    }

    pub(crate) fn set(&self, may_have_disconnected: bool) {
        self.0.may_have_disconnected.store(may_have_disconnected, Ordering::Relaxed);
    }

    /// Records that the client has certainly given up.
    pub(crate) fn cancel(&self) {
        self.set(true);
        self.0.has_cancelled.store(true, Ordering::Relaxed);
    }

    pub(crate) fn may_have_disconnected(&self) -> bool {
        self.0.may_have_disconnected.load(Ordering::Relaxed)
    }

    pub(crate) fn has_cancelled(&self) -> bool {
        self.0.has_cancelled.load(Ordering::Relaxed)
    }

    /// Makes this the flag of all requests that `serving` handles.
    pub(crate) fn scope<F: Future>(self, serving: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, serving)
    }
}

/// Sets a flag when it is dropped, for work that outlives its request.
#[cfg(feature = "etcd")]
pub(crate) struct DisconnectOnDrop(pub(crate) DisconnectFlag);

#[cfg(feature = "etcd")]
impl Drop for DisconnectOnDrop {
    fn drop(&mut self) {
        self.0.set(true);
    }
}

/// Fails if the client of the current request may have gone. Call it after a write has waited for the cluster
/// outside the replica.
pub(crate) fn check_client() -> Result<(), RequestError> {
    let may_be_gone = CURRENT.try_with(DisconnectFlag::may_have_disconnected).unwrap_or(false);
    if may_be_gone { Err(client_gone()) } else { Ok(()) }
}

/// The error for a request that was not sent. Only a client that has closed just its sending side receives
/// it.
pub(crate) fn client_gone() -> RequestError {
    let reason = "the client seemed to close its connection while the request was waiting. Retry it, and \
                  keep the connection open until the response";
    RequestError::NoLeader { reason: reason.into() }
}
