//! Blocks the calling thread until an async call is done.

use std::future::{Future, poll_fn};
use std::io;
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use raft_fork::sync::Mutex;
use raft_fork::{ForkGuard, Process};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::coop::{poll_proceed, unconstrained};
use tokio::task::{block_in_place, yield_now};

use crate::call::Call;
use crate::failure::{Failure, FailureCode};
use crate::system::in_flight::InFlightGuard;
use crate::system::threads;

/// How often to check whether the caller has cancelled the call.
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long the I/O thread keeps running once no calls overlap.
const IO_THREAD_IDLE_TIMEOUT: Duration = Duration::from_millis(200);

/// After a longer pause, a call first lets the runtime poll its sockets.
const POLL_SOCKETS_AFTER: Duration = Duration::from_millis(10);

/// The runtime on which blocking calls run.
///
/// A single blocked thread drives the sockets itself, so that no other thread has to be woken. With several,
/// this work would move to another thread whenever a call ends, so a dedicated I/O thread does it for all.
#[derive(Debug)]
pub struct Waiter {
    /// `None` only while it is being dropped.
    runtime: Option<Arc<Runtime>>,
    /// `None` if the calls have no sockets of their own.
    concurrent: Option<Arc<ConcurrentCalls>>,
    process: Process,
}

/// The state that concurrent blocking calls share.
#[derive(Debug)]
struct ConcurrentCalls {
    calls: AtomicUsize,
    /// When the latest call began.
    last_call: Mutex<Instant>,
    /// Whether calls have overlapped since the I/O thread last checked.
    overlapped: AtomicBool,
    io_thread: Mutex<Option<JoinHandle<()>>>,
    /// Tells the I/O thread that the waiter is being dropped.
    shutdown: Notify,
    /// Closed by [`Waiter::stop`]. It has no permits.
    stopped: Semaphore,
}

impl ConcurrentCalls {
    fn new() -> ConcurrentCalls {
        ConcurrentCalls {
            calls: AtomicUsize::new(0),
            last_call: Mutex::new(Instant::now()),
            overlapped: AtomicBool::new(false),
            io_thread: Mutex::default(),
            shutdown: Notify::new(),
            stopped: Semaphore::new(0),
        }
    }

    /// Notes the start of a call, and returns whether the runtime may have been idle for long.
    fn begins_after_pause(&self) -> bool {
        let now = Instant::now();
        now.duration_since(std::mem::replace(&mut *self.last_call.lock(), now)) > POLL_SOCKETS_AFTER
    }

    /// Adds a call. Starts the I/O thread if there are others.
    fn enter(self: &Arc<Self>, runtime: &Arc<Runtime>) -> InFlightGuard<'_> {
        let call = InFlightGuard::begin(&self.calls);
        if self.calls.load(Ordering::Relaxed) > 1 {
            self.overlapped.store(true, Ordering::Relaxed);
            let mut io_thread = self.io_thread.lock();
            if io_thread.as_ref().is_none_or(JoinHandle::is_finished) {
                join(io_thread.take());
                let concurrent = Arc::clone(self);
                let runtime = Arc::clone(runtime);
                // Without a thread, the calls do the work themselves.
                *io_thread = threads::spawn("raft-client", move || concurrent.drive_io(runtime)).ok();
            }
        }
        call
    }

    fn drive_io(&self, runtime: Arc<Runtime>) {
        runtime.block_on(async {
            while self.overlapped.swap(false, Ordering::Relaxed) {
                tokio::select! {
                    () = tokio::time::sleep(IO_THREAD_IDLE_TIMEOUT) => {}
                    () = self.shutdown.notified() => return,
                }
            }
        });
        end(runtime);
    }
}

/// Joins the I/O thread, so that no thread outlives its client.
fn join(io_thread: Option<JoinHandle<()>>) {
    if let Some(io_thread) = io_thread {
        // Ignore a panic, which was reported.
        let _ = io_thread.join();
    }
}

/// Ends the runtime if nobody else has it. Dropping it would wait, and panic within another runtime.
fn end(runtime: Arc<Runtime>) {
    if let Some(runtime) = Arc::into_inner(runtime) {
        runtime.shutdown_background();
    }
}

impl Waiter {
    /// Creates a waiter. `io` is true if the calls use their own sockets.
    pub fn new(io: bool) -> Result<Waiter, Failure> {
        let mut builder = Builder::new_current_thread();
        builder.enable_time();
        if io {
            builder.enable_io();
        }
        let opening = ForkGuard::begin();
        let runtime = builder.build().map_err(|error| wait_failure(&error))?;
        drop(opening);
        let concurrent = io.then(|| Arc::new(ConcurrentCalls::new()));
        Ok(Waiter { runtime: Some(Arc::new(runtime)), concurrent, process: Process::here() })
    }

    /// Whether this process created the waiter. False in a forked child.
    pub fn is_owning_process(&self) -> bool {
        self.process.is_here()
    }

    /// Cancels the calls in flight with `Interrupted`. Later ones fail with `ShuttingDown`. Does nothing if
    /// the calls have no sockets of their own.
    pub fn stop(&self) {
        self.concurrent.iter().for_each(|concurrent| concurrent.stopped.close());
    }

    /// Ready once [`Waiter::stop`] is called.
    async fn stopped(&self) {
        match &self.concurrent {
            // It fails, because there is never a permit.
            Some(concurrent) => drop(concurrent.stopped.acquire().await),
            None => std::future::pending().await,
        }
    }

    /// Refuses a call after [`Waiter::stop`].
    pub fn check_running(&self) -> Result<(), Failure> {
        if self.concurrent.as_ref().is_some_and(|concurrent| concurrent.stopped.is_closed()) {
            return Err(Failure::new(FailureCode::ShuttingDown, "the client was stopped"));
        }
        Ok(())
    }

    /// Cancels `work` when [`Waiter::stop`] is called.
    pub async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            done = work => done,
            () = self.stopped() => {
                Err(Failure::new(FailureCode::Interrupted, "the client was stopped during the call"))
            }
        }
    }

    /// Waits for the end of a call.
    pub fn wait<T>(
        &self,
        call: Call<'_>,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        // Each function that took the future by value would copy it on the stack, of which musl has 128 KiB.
        let mut result = None;
        let waited = {
            let mut work = pin!(work);
            let store_result = poll_fn(|context| work.as_mut().poll(context).map(|done| result = Some(done)));
            self.run(call, pin!(store_result))
        };
        waited.inspect_err(|failure| self.close_abandoned_connection(failure))?;
        result.expect("the future has completed")
    }

    /// Lets the connection of an interrupted call close, so that its node drops the write. Otherwise that
    /// would happen only during the next call, because the runtime does not run between calls.
    fn close_abandoned_connection(&self, failure: &Failure) {
        if failure.code == FailureCode::Interrupted
            && self.concurrent.is_some()
            && let (Ok(mode), Some(runtime)) = (BlockingMode::here(), &self.runtime)
        {
            // Ignore the error: the call has failed already.
            let _ = mode.block_on(runtime, yield_now());
        }
    }

    /// Runs a future to its end. This is not generic, because every blocking method would get its own copy.
    fn run(&self, call: Call<'_>, work: Pin<&mut dyn Future<Output = ()>>) -> Result<(), Failure> {
        if !self.is_owning_process() {
            return Err(Failure::forked());
        }
        self.check_running()?;
        // The runtime does not run between calls, so it has not noticed if a node has closed a connection. A
        // request on that would count as possibly sent, and a refusal of its retry as an unknown outcome.
        let was_idle = self.concurrent.as_ref().is_some_and(|concurrent| concurrent.begins_after_pause());
        let mut work = pin!(self.unless_stopped(async {
            if was_idle {
                yield_now().await;
            }
            work.map(Ok).await
        }));
        let mode = BlockingMode::here()?;
        let runtime = self.runtime.as_ref().expect("it is there until it is dropped");
        let _in_flight = self.concurrent.as_ref().map(|concurrent| concurrent.enter(runtime));
        let Some(interrupted) = call.interrupted else { return mode.block_on(runtime, work)? };
        loop {
            match mode.block_on(runtime, async {
                tokio::time::timeout(INTERRUPT_CHECK_INTERVAL, &mut work).await
            })? {
                Ok(done) => return done,
                // Call it outside the runtime: it may run a signal handler that makes blocking calls itself,
                // such as stopping this node.
                Err(_) if interrupted() => {
                    return Err(Failure::new(FailureCode::Interrupted, "interrupted while waiting"));
                }
                Err(_) => {}
            }
        }
    }
}

/// Which thread drives the runtime during a blocking call.
#[derive(Clone, Copy)]
enum BlockingMode {
    /// The calling thread. A worker of a multi-threaded runtime first hands over its other tasks.
    CurrentThread,
    /// Another thread runs the runtime, because tokio may forbid it here. It forbids it in a `LocalSet`, and
    /// offers no way to ask whether there is one.
    HelperThread,
}

impl BlockingMode {
    /// # Errors
    /// `BadRequest` in async code that would block its whole runtime.
    fn here() -> Result<BlockingMode, Failure> {
        let Ok(runtime) = Handle::try_current() else { return Ok(BlockingMode::CurrentThread) };
        if !is_polled() {
            return Ok(if has_coop_budget(u8::MAX) {
                BlockingMode::HelperThread
            } else {
                BlockingMode::CurrentThread
            });
        }
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Err(Failure::bad_request(
                "a blocking call would block the async runtime that makes it: use the async node or client \
                 there, or tokio::task::spawn_blocking. A signal handler must not make calls either",
            ));
        }
        Ok(BlockingMode::CurrentThread)
    }

    fn block_on<F: Future>(self, runtime: &Runtime, work: F) -> Result<F::Output, Failure> {
        match self {
            BlockingMode::CurrentThread => Ok(block_in_place(|| runtime.block_on(work))),
            BlockingMode::HelperThread => {
                block_with_helper_thread(runtime, work).map_err(|error| wait_failure(&error))
            }
        }
    }
}

/// Checks whether this thread may block.
///
/// # Errors
/// `BadRequest` in async code that would block its whole runtime.
pub fn check() -> Result<(), Failure> {
    BlockingMode::here().map(drop)
}

/// Creates the thread-local values that a blocking call needs. Those that are created later are destroyed
/// earlier, so one of them can tell whether calls still work on a thread that exits.
pub fn init_thread_locals() {
    let _ = threads::node();
    // This creates tokio's context, and the wait creates its parker.
    if Handle::try_current().is_err_and(|error| error.is_missing_context()) {
        let (sender, closed) = oneshot::channel::<()>();
        drop(sender);
        let _ = closed.blocking_recv();
    }
}

fn wait_failure(error: &io::Error) -> Failure {
    Failure::new(FailureCode::System, format!("the operating system does not let this wait: {error}"))
}

/// Waits while another thread runs the runtime.
fn block_with_helper_thread<F: Future>(runtime: &Runtime, work: F) -> io::Result<F::Output> {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    thread::scope(|scope| {
        // The other thread ends when this sender is dropped.
        let (_over, end) = oneshot::channel::<()>();
        let run = move || drop(runtime.block_on(end));
        threads::without_signals(|| {
            thread::Builder::new().name("raft-wait".into()).spawn_scoped(scope, run)
        })?;
        let _inside = runtime.enter();
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        // The cooperative scheduling budget of the enclosing task does not apply here.
        let mut work = pin!(unconstrained(work));
        loop {
            match work.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(done) => return Ok(done),
                Poll::Pending => thread::park(),
            }
        }
    })
}

/// Whether this thread has a cooperative scheduling budget, as all async code on tokio does.
fn has_coop_budget(max: u8) -> bool {
    match poll_proceed(&mut Context::from_waker(Waker::noop())) {
        Poll::Pending => true,
        // The budget is restored as the recursion unwinds.
        Poll::Ready(_step) => max > 0 && has_coop_budget(max - 1),
    }
}

/// Whether this thread polls async code. In the threads of `spawn_blocking`, it does not.
fn is_polled() -> bool {
    #[derive(Default)]
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let woken = Arc::<Woken>::default();
    // A runtime wakes a task that yields after the other tasks have run. Without one, it is woken at once.
    let _ = pin!(yield_now()).poll(&mut Context::from_waker(&Waker::from(Arc::clone(&woken))));
    !woken.0.load(Ordering::Relaxed)
}

/// A value that is dropped only in the process that created it. In a forked child, locks may be held by
/// threads that do not exist there, and the sockets belong to the parent.
#[derive(Debug)]
pub struct ProcessLocal<T> {
    /// `None` only while it is being dropped.
    value: Option<T>,
    process: Process,
}

impl<T> ProcessLocal<T> {
    /// Wraps a value that belongs to this process.
    pub fn new(value: T) -> ProcessLocal<T> {
        ProcessLocal { value: Some(value), process: Process::here() }
    }
}

impl<T> Deref for ProcessLocal<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("it is there until it is dropped")
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if !self.process.is_here() {
            std::mem::forget(self.value.take());
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        if self.is_owning_process() {
            if let Some(concurrent) = &self.concurrent {
                concurrent.shutdown.notify_one();
                let io_thread = concurrent.io_thread.lock().take();
                join(io_thread);
            }
            end(runtime);
        } else {
            // The sockets and threads belong to the parent.
            std::mem::forget(runtime);
        }
    }
}
