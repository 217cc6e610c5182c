//! Closures that read an [`App`](super::App) without serialization. Each passes through the replica as a
//! query with a ticket, so it has the consistency and the limits of any other query.

use std::any::Any;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use raft_fork::sync::Mutex;

/// Begins a ticket. No JSON contains this byte.
const TICKET_MARKER: u8 = 0xff;

type Read = Box<dyn FnOnce(&dyn Any) + Send>;

/// The closures that wait for one object.
pub(crate) struct LocalReads {
    /// It begins at a random number, so that no client can run a closure early by guessing its ticket.
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, Read>>,
}

/// A closure that waits. Dropping this cancels it.
pub(crate) struct LocalRead<'a> {
    reads: &'a LocalReads,
    number: u64,
}

impl LocalReads {
    pub(super) fn new() -> LocalReads {
        LocalReads { next: RandomState::new().hash_one(()).into(), waiting: Mutex::default() }
    }

    /// Registers a closure. It never runs unless the object is an `A`.
    pub(crate) fn add<A: 'static>(&self, read: impl FnOnce(&A) + Send + 'static) -> LocalRead<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let read = move |state: &dyn Any| _ = state.downcast_ref().map(read);
        self.waiting.lock().insert(number, Box::new(read));
        LocalRead { reads: self, number }
    }

    /// Runs the closure of a ticket. Returns false if the query is not the ticket of a closure that waits.
    pub(super) fn run(&self, query: &[u8], state: &dyn Any) -> bool {
        let number = query.strip_prefix(&[TICKET_MARKER]).and_then(|number| number.try_into().ok());
        let read = number.and_then(|number| self.remove(u64::from_le_bytes(number)));
        read.map(|read| read(state)).is_some()
    }

    /// The caller runs or drops the user's closure without the lock.
    fn remove(&self, number: u64) -> Option<Read> {
        self.waiting.lock().remove(&number)
    }
}

impl LocalRead<'_> {
    /// Returns the query that runs the closure.
    pub(crate) fn ticket(&self) -> Bytes {
        [TICKET_MARKER].into_iter().chain(self.number.to_le_bytes()).collect()
    }
}

impl Drop for LocalRead<'_> {
    fn drop(&mut self) {
        self.reads.remove(self.number);
    }
}
