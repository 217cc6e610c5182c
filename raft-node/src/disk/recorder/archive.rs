//! Keeps the recording, and writes it on a thread.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::sync::Semaphore;

use super::buffer::{Batch, Buffer};
use super::ring::{Piece, Ring};
use crate::system::threads;

/// How long events are collected before they are written. A process that is killed loses the events of this
/// time.
pub(super) const EVERY: Duration = Duration::from_millis(50);

/// How many readers a node allows at once.
pub(crate) const READERS: usize = 2;

/// The recording of a node.
#[derive(Debug)]
pub(crate) struct Archive {
    pub(super) buffer: Buffer,
    pub(super) ring: Mutex<Ring>,
    /// Has a permit for each of [`READERS`].
    pub(crate) readers: Arc<Semaphore>,
}

/// The running thread. Dropping it writes the rest of the buffer and ends the thread.
#[derive(Debug)]
pub(super) struct Writer {
    archive: Arc<Archive>,
    thread: Option<JoinHandle<()>>,
}

impl Archive {
    /// Starts the thread `raft-record`.
    ///
    /// # Errors
    /// When the operating system cannot start a thread.
    pub(super) fn start(ring: Ring) -> io::Result<(Arc<Archive>, Writer)> {
        let readers = Arc::new(Semaphore::new(READERS));
        let archive = Arc::new(Archive { buffer: Buffer::default(), ring: Mutex::new(ring), readers });
        let theirs = archive.clone();
        let work = move || {
            let mut batch = Batch::default();
            while theirs.buffer.wait(EVERY) {
                theirs.write(&mut theirs.ring.lock(), &mut batch);
            }
        };
        let thread = threads::spawn_inside("raft-record", work)?;
        Ok((archive.clone(), Writer { archive, thread: Some(thread) }))
    }

    /// Writes the buffered events. The caller must hold the lock of the ring.
    fn write(&self, ring: &mut Ring, batch: &mut Batch) {
        self.buffer.take(batch);
        match batch.parts().try_for_each(|part| ring.add(&part)) {
            Ok(()) if batch.is_empty() => {}
            Ok(()) => self.buffer.works(),
            Err(error) => {
                if self.buffer.pause() {
                    tracing::warn!(%error, "cannot write the recording: it has a gap until that works again");
                }
            }
        }
        batch.clear();
    }

    /// Returns the whole recording, including the latest events.
    /// Waits for the disk.
    pub(crate) fn pieces(&self) -> io::Result<VecDeque<Piece>> {
        let mut ring = self.ring.lock();
        self.write(&mut ring, &mut Batch::default());
        ring.pieces()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.archive.buffer.close();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
