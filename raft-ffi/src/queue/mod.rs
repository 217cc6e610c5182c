//! Calls that return at once, for the program's event loop. One thread carries out all calls of a
//! [`Queue`]. Their results are events, and a descriptor is readable while events wait.

mod campaigns;
mod events;
mod key_ordering;
mod target;
#[cfg(test)]
mod tests;
mod watches;

use std::fmt;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use raft_common::system::threads;
use raft_fork::ForkGuard;
use raft_fork::sync::Mutex;
use raft_node::blocking::{Client, Failure, FailureCode, NodeView, WatchRequest};
use raft_node::node::Key;
use raft_node::store::{Range, Store, Txn};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use campaigns::CampaignHandle;
use events::{EventSender, Events};
use key_ordering::{KeyOrdering, OrderTicket};
use target::Target;

pub(crate) use events::{Completion, Outcome, Output};
pub(crate) use target::Job;

/// The most calls that run at a time. Together with the limit on unread events, this bounds the memory for
/// responses.
const MAX_RUNNING: usize = 256;

/// The calls of an event loop on a node or a client. Each call has a tag, which its events repeat.
///
/// Dropping it gives up the calls under way, and waits for its thread. A forked child must neither use nor
/// drop it.
pub(crate) struct Queue {
    target: Box<dyn Fn() -> Result<Target, Failure> + Send + Sync>,
    events: Arc<Events>,
    order: Arc<KeyOrdering>,
    slots: Arc<Semaphore>,
    /// The tags of the watches. Dropping a sender ends its watch.
    watches: Mutex<Vec<(usize, oneshot::Sender<()>)>>,
    campaigns: Mutex<Vec<CampaignHandle>>,
    worker: Worker,
}

impl Queue {
    /// Creates a queue for an embedded node, which may be restarted. [`NodeView::stop`] ends its calls, too.
    ///
    /// # Errors
    /// `System` if there is no thread or no descriptor; `ShuttingDown` if the view or client was stopped.
    pub(crate) fn of_node(view: NodeView) -> Result<Queue, Failure> {
        view.waiter().check_running()?;
        Queue::new(move || Ok(Target::of_node(view.node()?.inner().clone(), Arc::clone(view.waiter()))))
    }

    /// Creates a queue with the settings of a client, and connections of its own. It may outlive the client.
    /// [`Client::stop`] ends its calls, too.
    ///
    /// # Errors
    /// As [`Queue::of_node`].
    pub(crate) fn of_client(client: &Client) -> Result<Queue, Failure> {
        let waiter = Arc::clone(&client.waiter);
        waiter.check_running()?;
        let target = Target::of_client(client.inner().clone(), Arc::clone(&waiter));
        Queue::new(move || waiter.check_running().map(|()| target.clone()))
    }

    fn new(target: impl Fn() -> Result<Target, Failure> + Send + Sync + 'static) -> Result<Queue, Failure> {
        let worker = Worker::start()?;
        Ok(Queue {
            target: Box::new(target),
            events: Arc::new(Events::new()?),
            order: Arc::default(),
            slots: Arc::new(Semaphore::new(MAX_RUNNING)),
            watches: Mutex::default(),
            campaigns: Mutex::default(),
            worker,
        })
    }

    /// Begins a call, which has one event. Sets and gets of one key take effect in the order of their calls.
    /// All other calls under way together may take effect in any order.
    ///
    /// # Errors
    /// `BadRequest`, `ShuttingDown`, or `Overloaded` if the queue is full. There is no event then.
    pub(crate) fn begin(&self, job: Job, tag: usize) -> Result<(), Failure> {
        let is_read = matches!(job, Job::Get { .. });
        self.submit(job.key()?, is_read, job.bytes(), tag, |store| async {
            Ok(job.execute(store).await?.into())
        })
    }

    /// As [`Queue::begin`], for a range.
    pub(crate) fn range(&self, range: Range, tag: usize) -> Result<(), Failure> {
        self.submit(None, true, 0, tag, |store| async move { store.range(range).await.map(Output::Range) })
    }

    /// As [`Queue::begin`], for a transaction.
    pub(crate) fn txn(&self, txn: Txn, tag: usize) -> Result<(), Failure> {
        self.submit(None, false, txn.size_in_bytes()?, tag, |store| async move {
            store.txn(txn).await.map(Output::Txn)
        })
    }

    /// Runs a call whose arguments hold `bytes`, after the earlier ones on `key`.
    fn submit<F: Future<Output = Result<Output, Failure>> + Send>(
        &self,
        key: Option<Key>,
        is_read: bool,
        bytes: usize,
        tag: usize,
        call: impl FnOnce(Store) -> F + Send + 'static,
    ) -> Result<(), Failure> {
        let target = (self.target)()?;
        let deadline = Instant::now() + target.store.timeout();
        let reporter = self.events.admit(tag, bytes)?;
        let ticket = key.map(|key| self.order.enqueue(key, is_read));
        let slots = Arc::clone(&self.slots);
        self.worker.runtime.spawn(async move {
            let work = async {
                let _slot = wait_to_begin(ticket.as_ref(), &slots, &reporter, deadline).await?;
                let timeout = deadline.saturating_duration_since(Instant::now()).max(MIN_TIMEOUT);
                call(target.store.with_timeout(timeout)).await
            };
            // Boxed, because the work is large and `unless_stopped` would hold it twice.
            let outcome = target.waiter.unless_stopped(Box::pin(work)).await;
            reporter.finish(outcome);
            drop(ticket);
        });
        Ok(())
    }

    /// Begins to watch keys. The first event without a failure has no changes: it says that the watch has
    /// begun. After an event that reports an outage, the watch resumes and misses nothing since then. It
    /// pauses while many events are unread.
    pub(crate) fn watch_changes(&self, request: WatchRequest, tag: usize) -> Result<(), Failure> {
        self.follow(Subject::Keys(request), tag)
    }

    /// Reports which node leads now, and then each change. A client asks four times a second.
    ///
    /// # Errors
    /// As [`Queue::begin`].
    pub(crate) fn watch_leadership(&self, tag: usize) -> Result<(), Failure> {
        self.follow(Subject::Leadership, tag)
    }

    fn follow(&self, subject: Subject, tag: usize) -> Result<(), Failure> {
        let target = (self.target)()?;
        let reporter = self.events.admit(tag, 0)?;
        let (wanted, unwanted) = oneshot::channel();
        let mut watches = self.watches.lock();
        watches.retain(|(_, wanted)| !wanted.is_closed());
        watches.push((tag, wanted));
        self.worker.runtime.spawn(async move {
            let follow = async {
                Err(match subject {
                    Subject::Keys(request) => watches::follow_keys(&target, request, &reporter).await,
                    Subject::Leadership => watches::follow_leadership(&target, &reporter).await,
                })
            };
            let end = tokio::select! {
                biased;
                _ = unwanted => Err(Failure::new(FailureCode::Interrupted, "the watch was stopped")),
                end = target.waiter.unless_stopped(Box::pin(follow)) => end,
            };
            reporter.finish(end);
        });
        Ok(())
    }

    /// Ends the watches of keys and of leadership that have this tag. Their last event is `Interrupted`.
    fn unwatch(&self, tag: usize) {
        self.watches.lock().retain(|(other, _)| *other != tag);
    }

    /// Takes the oldest event, without waiting. The descriptor stays readable until this returns `None`.
    pub(crate) fn take_completion(&self) -> Option<Completion> {
        self.events.take()
    }
}

/// What a watch follows.
enum Subject {
    Keys(WatchRequest),
    Leadership,
}

/// A call needs at least this much time to begin.
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

/// Waits for earlier calls on the same key, for a slot, and for memory for the response. Returns the slot.
async fn wait_to_begin<'a>(
    ticket: Option<&OrderTicket>,
    slots: &'a Semaphore,
    reporter: &EventSender,
    deadline: Instant,
) -> Result<tokio::sync::SemaphorePermit<'a>, Failure> {
    // This has no time limit, or later calls could overtake. The earlier calls have earlier deadlines.
    if let Some(ticket) = ticket {
        ticket.wait().await;
    }
    let slot = timeout_at(deadline, async {
        let slot = slots.acquire().await;
        reporter.space_for_response().await;
        slot
    });
    match slot.await {
        Ok(Ok(slot)) if Instant::now() < deadline => Ok(slot),
        _ => Err(Failure::new(
            FailureCode::Timeout,
            "the call was not begun in time: earlier calls of the queue took too long, or their events were \
             not taken",
        )),
    }
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

/// The queue's thread. Dropping it drops the calls, and waits for the thread.
struct Worker {
    runtime: Handle,
    /// `None` only while it is being dropped.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Worker {
    fn start() -> Result<Worker, Failure> {
        let failed = |error| Failure::new(FailureCode::System, format!("cannot start a queue: {error}"));
        let opening = ForkGuard::begin();
        let runtime = Builder::new_current_thread().enable_io().enable_time().build().map_err(failed)?;
        drop(opening);
        let handle = runtime.handle().clone();
        let (wanted, unwanted) = oneshot::channel();
        let thread =
            threads::spawn("raft-queue", move || drop(runtime.block_on(unwanted))).map_err(failed)?;
        Ok(Worker { runtime: handle, thread: Some((wanted, thread)) })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some((wanted, thread)) = self.thread.take() {
            drop(wanted);
            // Ignore a panic, which was reported.
            let _ = thread.join();
        }
    }
}
