//! Blocks the calling thread until an async call is done.

use std::future::Future;
use std::io;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, JoinHandle, Thread};
use std::time::Duration;

use raft_fork::sync::Mutex;
use raft_fork::{Opening, Process};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::coop::{poll_proceed, unconstrained};
use tokio::task::{block_in_place, yield_now};

use super::{Call, Failure, FailureCode};
use crate::system::threads;
use crate::system::under_way::UnderWay;

/// How often to check whether the caller wants to give up.
const LOOK: Duration = Duration::from_millis(50);

/// How long the helper stays once no calls overlap.
const LINGER: Duration = Duration::from_millis(200);

/// The runtime with which threads wait.
///
/// A single thread that waits also reads and writes the sockets, so that no other has to be woken. If several
/// threads wait, this work would pass to another one whenever a call ends. Then a helper does it for all.
#[derive(Debug)]
pub struct Waiter {
    /// `None` only while it is being dropped.
    runtime: Option<Arc<Runtime>>,
    /// `None` if the calls have no sockets of their own.
    crowd: Option<Arc<Crowd>>,
    process: Process,
}

/// The calls that wait.
#[derive(Debug)]
struct Crowd {
    calls: AtomicUsize,
    /// Whether calls have overlapped since the helper last looked.
    overlapped: AtomicBool,
    helper: Mutex<Option<JoinHandle<()>>>,
    /// Tells the helper that the waiter is being dropped.
    over: Notify,
    /// Closed by [`Waiter::stop`]. It has no permits.
    stopped: Semaphore,
}

impl Crowd {
    fn new() -> Crowd {
        Crowd {
            calls: AtomicUsize::new(0),
            overlapped: AtomicBool::new(false),
            helper: Mutex::default(),
            over: Notify::new(),
            stopped: Semaphore::new(0),
        }
    }

    /// Adds a call. Starts a helper if there are others.
    fn enter(self: &Arc<Self>, runtime: &Arc<Runtime>) -> UnderWay<'_> {
        let call = UnderWay::begin(&self.calls);
        if self.calls.load(Ordering::Relaxed) > 1 {
            self.overlapped.store(true, Ordering::Relaxed);
            let mut helper = self.helper.lock();
            if helper.as_ref().is_none_or(JoinHandle::is_finished) {
                join(helper.take());
                let crowd = Arc::clone(self);
                let runtime = Arc::clone(runtime);
                // Without a thread, the calls do the work themselves.
                *helper = threads::spawn("raft-client", move || crowd.help(runtime)).ok();
            }
        }
        call
    }

    fn help(&self, runtime: Arc<Runtime>) {
        runtime.block_on(async {
            while self.overlapped.swap(false, Ordering::Relaxed) {
                tokio::select! {
                    () = tokio::time::sleep(LINGER) => {}
                    () = self.over.notified() => return,
                }
            }
        });
        end(runtime);
    }
}

/// Waits for a helper that ends, so that no thread outlives its client.
fn join(helper: Option<JoinHandle<()>>) {
    if let Some(helper) = helper {
        // Ignore a panic, which was reported.
        let _ = helper.join();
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
        let opening = Opening::begin();
        let runtime = builder.build().map_err(|error| no_wait(&error))?;
        drop(opening);
        let crowd = io.then(|| Arc::new(Crowd::new()));
        Ok(Waiter { runtime: Some(Arc::new(runtime)), crowd, process: Process::here() })
    }

    /// Whether this process created the waiter. False in a forked child.
    pub fn is_at_home(&self) -> bool {
        self.process.is_here()
    }

    /// Ends the calls under way with `Interrupted`. Later ones fail with `ShuttingDown`. Does nothing if the
    /// calls have no sockets of their own.
    pub(crate) fn stop(&self) {
        self.crowd.iter().for_each(|crowd| crowd.stopped.close());
    }

    /// Ready once [`Waiter::stop`] is called.
    async fn stopped(&self) {
        match &self.crowd {
            // It fails, because there is never a permit.
            Some(crowd) => drop(crowd.stopped.acquire().await),
            None => std::future::pending().await,
        }
    }

    /// Refuses a call after [`Waiter::stop`].
    pub fn check_running(&self) -> Result<(), Failure> {
        if self.crowd.as_ref().is_some_and(|crowd| crowd.stopped.is_closed()) {
            return Err(Failure::new(FailureCode::ShuttingDown, "the client was stopped"));
        }
        Ok(())
    }

    /// Gives up `work` when [`Waiter::stop`] is called.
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
        if !self.is_at_home() {
            return Err(Failure::forked());
        }
        self.check_running()?;
        let work = self.unless_stopped(work);
        let way = Way::here()?;
        let runtime = self.runtime.as_ref().expect("it is there until it is dropped");
        let _place = self.crowd.as_ref().map(|crowd| crowd.enter(runtime));
        let Some(interrupted) = call.interrupted else { return way.block_on(runtime, work)? };
        let mut work = pin!(work);
        loop {
            match way.block_on(runtime, async { tokio::time::timeout(LOOK, &mut work).await })? {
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

/// How a thread waits.
#[derive(Clone, Copy)]
enum Way {
    /// It runs the runtime meanwhile. A thread of a runtime with several hands its other tasks on before.
    Itself,
    /// Another thread runs the runtime, because tokio may forbid it here. It forbids it in a `LocalSet`, and
    /// offers no way to ask whether there is one.
    Beside,
}

impl Way {
    /// # Errors
    /// `BadRequest` in async code that would keep its whole runtime waiting.
    fn here() -> Result<Way, Failure> {
        let Ok(runtime) = Handle::try_current() else { return Ok(Way::Itself) };
        if !is_polled() {
            return Ok(if has_limit(u8::MAX) { Way::Beside } else { Way::Itself });
        }
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Err(Failure::bad_request(
                "a blocking call would block the async runtime that makes it: use the async node or client \
                 there, or tokio::task::spawn_blocking",
            ));
        }
        Ok(Way::Itself)
    }

    fn block_on<F: Future>(self, runtime: &Runtime, work: F) -> Result<F::Output, Failure> {
        match self {
            Way::Itself => Ok(block_in_place(|| runtime.block_on(work))),
            Way::Beside => block_beside(runtime, work).map_err(|error| no_wait(&error)),
        }
    }
}

/// Checks whether this thread may wait.
///
/// # Errors
/// `BadRequest` in async code that would keep its whole runtime waiting.
pub fn check() -> Result<(), Failure> {
    Way::here().map(drop)
}

fn no_wait(error: &io::Error) -> Failure {
    Failure::new(FailureCode::System, format!("the operating system does not let this wait: {error}"))
}

/// Waits while another thread runs the runtime.
fn block_beside<F: Future>(runtime: &Runtime, work: F) -> io::Result<F::Output> {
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
        // The limit for the async code around this does not count here.
        let mut work = pin!(unconstrained(work));
        loop {
            match work.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(done) => return Ok(done),
                Poll::Pending => thread::park(),
            }
        }
    })
}

/// Whether tokio limits how many steps this thread may take without a pause. It does so in all async code.
fn has_limit(most: u8) -> bool {
    match poll_proceed(&mut Context::from_waker(Waker::noop())) {
        Poll::Pending => true,
        // Each step is given back at the end, the last one first.
        Poll::Ready(_step) => most > 0 && has_limit(most - 1),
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
    // A runtime wakes a task that yields after others had their turn. Without one, it is woken at once.
    let _ = pin!(yield_now()).poll(&mut Context::from_waker(&Waker::from(Arc::clone(&woken))));
    !woken.0.load(Ordering::Relaxed)
}

/// A value that is dropped only in the process that created it. In a forked child, locks may be held by
/// threads that do not exist there, and the sockets belong to the parent.
#[derive(Debug)]
pub struct AtHome<T> {
    /// `None` only while it is being dropped.
    thing: Option<T>,
    process: Process,
}

impl<T> AtHome<T> {
    pub fn new(thing: T) -> AtHome<T> {
        AtHome { thing: Some(thing), process: Process::here() }
    }
}

impl<T> Deref for AtHome<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.thing.as_ref().expect("it is there until it is dropped")
    }
}

impl<T> Drop for AtHome<T> {
    fn drop(&mut self) {
        if !self.process.is_here() {
            std::mem::forget(self.thing.take());
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(runtime) = self.runtime.take() else { return };
        if self.is_at_home() {
            if let Some(crowd) = &self.crowd {
                crowd.over.notify_one();
                let helper = crowd.helper.lock().take();
                join(helper);
            }
            end(runtime);
        } else {
            // The sockets and threads belong to the parent.
            std::mem::forget(runtime);
        }
    }
}
