//! Brings results from a thread of the library to an event loop, which watches a descriptor.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
#[cfg(unix)]
use std::os::fd::{AsFd, BorrowedFd};

use raft_fork::ForkGuard;
use raft_fork::sync::Mutex;
use raft_platform::net::{self, LocalStream};

use super::{Failure, FailureCode};

/// A list, and a descriptor that is readable from [`Mailbox::ring`] until the event loop finds the list
/// empty. The socket behind it holds one byte at most, so nothing ever waits for it.
#[derive(Debug)]
pub struct Mailbox<T> {
    state: Mutex<State<T>>,
    writer: LocalStream,
    reader: LocalStream,
}

#[derive(Debug)]
struct State<T> {
    items: VecDeque<T>,
    /// Whether the byte is in the socket. It changes only under the lock, so no wake-up is lost.
    is_signalled: bool,
}

impl<T> Mailbox<T> {
    /// Creates an empty one. Its descriptors are none of the three standard ones, and `exec` closes them.
    ///
    /// # Errors
    /// `System` if the process has no more descriptors.
    pub fn new() -> Result<Mailbox<T>, Failure> {
        let failed =
            |error| Failure::new(FailureCode::System, format!("cannot create a socket pair: {error}"));
        let (writer, reader) = socket_pair().map_err(failed)?;
        Ok(Mailbox {
            state: Mutex::new(State { items: VecDeque::new(), is_signalled: false }),
            writer,
            reader,
        })
    }

    /// Adds an item. Returns whether the caller has to call [`Mailbox::ring`], at once or after adding more.
    #[must_use]
    pub fn add(&self, item: T) -> bool {
        let mut state = self.state.lock();
        state.items.push_back(item);
        state.items.len() == 1 && !state.is_signalled
    }

    /// Makes the descriptor readable, if there are items.
    pub fn ring(&self) {
        let mut state = self.state.lock();
        if !state.is_signalled && !state.items.is_empty() {
            state.is_signalled = (&self.writer).write(&[0]).is_ok();
        }
    }

    /// Takes the oldest item. After `None`, the descriptor is not readable until the next ring.
    pub fn take(&self) -> Option<T> {
        let mut state = self.state.lock();
        let item = state.items.pop_front();
        // On Windows, a byte that arrived late would otherwise keep the descriptor readable.
        if item.is_none() && (state.is_signalled || cfg!(windows)) {
            self.silence(&mut state);
        }
        item
    }

    /// Takes all items. The descriptor is not readable until the next ring.
    pub fn take_all(&self) -> VecDeque<T> {
        let mut state = self.state.lock();
        self.silence(&mut state);
        std::mem::take(&mut state.items)
    }

    /// Returns the number by which `select` knows the descriptor, on any system.
    #[must_use]
    pub fn descriptor(&self) -> i64 {
        net::descriptor(&self.reader)
    }

    fn silence(&self, state: &mut State<T>) {
        state.is_signalled = false;
        // There may be nothing to read. On Windows, a byte can arrive late, and is read by the next call.
        let _ = (&self.reader).read(&mut [0; 8]);
    }
}

#[cfg(unix)]
impl<T> AsFd for Mailbox<T> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }
}

/// Forked children keep the pair open: their copy of the event loop may still watch its number.
fn socket_pair() -> io::Result<(LocalStream, LocalStream)> {
    let opening = ForkGuard::begin();
    let (writer, reader) = net::socket_pair()?;
    drop(opening);
    writer.set_nonblocking(true)?;
    reader.set_nonblocking(true)?;
    Ok((writer, reader))
}
