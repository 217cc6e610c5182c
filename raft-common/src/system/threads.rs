//! Starts threads that do not disturb the host program.

use std::any::Any;
use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, JoinHandle};

use raft_core::types::NodeId;
pub use raft_platform::signals::{block_signals, outlive_the_file_size_limit, without_signals};
use tokio::runtime::{self, Runtime};
use tokio::sync::oneshot;

thread_local! {
    static NODE: RefCell<Option<NodeId>> = const { RefCell::new(None) };
}

/// Returns the node that the calling thread works for, if any. A process may have several, so each line of
/// the log should name its own.
#[must_use]
pub fn node() -> Option<NodeId> {
    // A thread that ends may still log.
    NODE.try_with(|node| node.borrow().clone()).ok().flatten()
}

/// Returns the message of a panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Runs `work` for a node. Log lines name the node, also those of threads that [`spawn_inside`] starts.
pub fn inside<T>(node: &NodeId, work: impl FnOnce() -> T) -> T {
    // Not in a span of the caller's, which would last as long as the node.
    let span = tracing::error_span!(parent: None, "node", id = %node);
    let before = NODE.replace(Some(node.clone()));
    let done = span.in_scope(work);
    NODE.set(before);
    done
}

/// Returns what a runtime calls in the threads that it starts, so that they work for the caller's node.
pub fn inherited() -> impl Fn() + Send + Sync {
    let node = node();
    move || NODE.set(node.clone())
}

/// Starts a thread that receives no signals. They are for the host program, which may wait for them on
/// another thread with `sigwait` or `signalfd`.
///
/// # Errors
/// When the operating system cannot start a thread.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    spawn_boxed(name, Box::new(work))
}

/// Without the box, the compiler would generate the code that starts a thread once for each closure.
fn spawn_boxed<T: Send + 'static>(
    name: &str,
    work: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    without_signals(|| Builder::new().name(name.to_owned()).spawn(work))
}

/// As [`spawn`], for a thread that works for the same node as the calling one.
pub fn spawn_inside<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let span = tracing::Span::current();
    let inherit = inherited();
    spawn(name, move || {
        inherit();
        span.in_scope(work)
    })
}

/// Runs `work`, which blocks, in a new thread. Use this instead of tokio's `spawn_blocking`, which panics if
/// it cannot start a thread.
///
/// # Errors
/// When `work` fails or panics, or the operating system cannot start a thread.
pub async fn unblocked<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, result) = oneshot::channel();
    spawn_inside("raft-blocking", move || drop(done.send(work())))
        .map_err(|error| io::Error::other(format!("cannot start a thread: {error}")))?;
    result.await.map_err(|_| io::Error::other("a thread has panicked"))?
}

/// Builds a runtime with worker threads, which receive no signals.
///
/// # Errors
/// Also when the operating system cannot start a thread, which tokio reports with a panic.
pub fn start_runtime(builder: &mut runtime::Builder) -> io::Result<Runtime> {
    without_signals(|| catch_unwind(AssertUnwindSafe(|| builder.build())))
        .map_err(|panic| io::Error::other(panic_text(&*panic)))?
}

/// A thread that executes jobs in order. Dropping it waits until all of them are done.
#[derive(Debug)]
pub struct JobThread<J> {
    /// `None` once the queue has ended.
    jobs: Option<Sender<J>>,
    thread: Option<JoinHandle<()>>,
}

impl<J: Send + 'static> JobThread<J> {
    /// Starts the thread. `work` takes jobs from the queue until it ends.
    pub fn spawn(name: &str, work: impl FnOnce(Receiver<J>) + Send + 'static) -> io::Result<JobThread<J>> {
        let (jobs, queue) = channel();
        let thread = spawn_inside(name, move || work(queue))?;
        Ok(JobThread { jobs: Some(jobs), thread: Some(thread) })
    }

    /// Ends the queue, and waits for the thread until `gives_up`. The thread then continues detached.
    pub fn finish_unless(&mut self, gives_up: impl Fn() -> bool) {
        drop(self.jobs.take());
        while self.thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            std::thread::sleep(std::time::Duration::from_millis(5));
            self.thread.take_if(|_| gives_up());
        }
    }

    /// Returns another handle for adding jobs. The queue does not end until that is dropped.
    #[must_use]
    pub fn sender(&self) -> Option<Sender<J>> {
        self.jobs.clone()
    }

    /// Adds a job to the queue. Returns false if the thread has ended.
    pub fn give(&self, job: J) -> bool {
        let Some(jobs) = &self.jobs else { return false };
        jobs.send(job).is_ok()
    }
}

impl<J> Drop for JobThread<J> {
    fn drop(&mut self) {
        drop(self.jobs.take());
        if let Some(thread) = self.thread.take() {
            // Ignore a panic: the work reports it.
            let _ = thread.join();
        }
    }
}
