//! The events of a queue, and the limits on its memory.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use bytes::Bytes;
use raft_node::blocking::{Failure, FailureCode, Item, Leadership, Lock, Mailbox};
use raft_node::core::types::LogIndex;
use raft_node::store::{Changed, Changes, KeyValue, OperationResult, RangeResponse, TxnResponse};
use tokio::sync::watch;

/// A queue refuses further calls while so many are under way or unread,
const MAX_CALLS: usize = 10_000;
/// or while its calls under way hold so many bytes. Calls wait while unread events hold as many.
const MAX_BYTES: usize = 64 << 20;
/// Watches pause while so many events are unread,
const PAUSE_AT_EVENTS: usize = 1000;
/// or while these hold so many bytes. This is less than [`MAX_BYTES`], so that watches do not delay calls.
const PAUSE_AT_BYTES: usize = 4 << 20;

/// The result of a call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The key was set at this revision.
    Written(LogIndex),
    /// The key has this value.
    Found(Item),
    /// The key with this name is not set.
    NotSet(String),
    /// The response of a state machine.
    Response(Bytes),
    /// The response to a request, in JSON.
    Json(String),
    /// The leader has changed.
    Leadership(Leadership),
}

/// The result of a call, or a change that a watch reports.
#[derive(Debug)]
pub(crate) struct Completion {
    pub(crate) tag: usize,
    pub(crate) output: Result<Output, Failure>,
    pub(crate) more: bool,
}

#[derive(Debug)]
pub(crate) enum Output {
    Outcome(Outcome),
    Range(RangeResponse),
    Txn(TxnResponse),
    Changes(Changes),
    Acquired(Lock),
}

impl From<Outcome> for Output {
    fn from(outcome: Outcome) -> Output {
        Output::Outcome(outcome)
    }
}

impl Completion {
    /// About how much memory it holds.
    fn bytes(&self) -> usize {
        let of_items = |items: &[KeyValue]| items.iter().map(KeyValue::size).sum();
        let of_result = |result: &OperationResult| match result {
            OperationResult::Got(page) => of_items(&page.items),
            OperationResult::Deleted { previous, .. } => of_items(previous),
            OperationResult::Set { previous, .. } => of_items(previous.as_slice()),
            OperationResult::Incremented { .. } | OperationResult::Transacted { .. } => 0,
        };
        match &self.output {
            Ok(Output::Outcome(outcome)) => match outcome {
                Outcome::Written(_) | Outcome::Leadership(_) => 0,
                Outcome::Found(item) => item.value.len(),
                Outcome::Response(result) => result.len(),
                Outcome::NotSet(text) | Outcome::Json(text) => text.len(),
            },
            Ok(Output::Range(range)) => of_items(&range.items),
            Ok(Output::Txn(txn)) => txn.results.iter().map(of_result).sum(),
            Ok(Output::Changes(changes)) => changes.changes.iter().map(Changed::cost).sum(),
            Ok(Output::Acquired(_)) => 0,
            Err(failure) => failure.message.len() + failure.current.as_ref().map_or(0, String::len),
        }
    }
}

/// What a queue holds.
#[derive(Debug, Default)]
struct QueueUsage {
    /// The calls whose last event was not taken.
    calls: usize,
    /// The arguments of the calls under way.
    argument_bytes: usize,
    unread: usize,
    unread_bytes: usize,
}

/// The events that the program has not taken.
pub(super) struct Events {
    mailbox: Mailbox<Completion>,
    load: watch::Sender<QueueUsage>,
}

impl Events {
    pub(super) fn new() -> Result<Events, Failure> {
        Ok(Events { mailbox: Mailbox::new()?, load: watch::Sender::default() })
    }

    /// Counts a new call whose arguments have this many bytes, unless the queue is full.
    pub(super) fn admit(self: &Arc<Self>, tag: usize, bytes: usize) -> Result<EventSender, Failure> {
        let mut refusal = None;
        self.load.send_if_modified(|load| {
            if load.calls >= MAX_CALLS {
                refusal = Some(format!("{MAX_CALLS} calls of this queue are under way or unread"));
            } else if load.argument_bytes >= MAX_BYTES {
                refusal = Some(format!("the calls of this queue hold {} MiB", MAX_BYTES >> 20));
            } else {
                load.calls += 1;
                load.argument_bytes += bytes;
            }
            // No task waits for more load.
            false
        });
        match refusal {
            Some(why) => {
                Err(Failure::new(FailureCode::Overloaded, format!("{why}: take their events first")))
            }
            None => Ok(EventSender { events: Arc::clone(self), tag, bytes, last: None }),
        }
    }

    pub(super) fn take(&self) -> Option<Completion> {
        let event = self.mailbox.take()?;
        self.load.send_modify(|load| {
            load.calls -= usize::from(!event.more);
            load.unread -= 1;
            load.unread_bytes -= event.bytes();
        });
        Some(event)
    }

    pub(super) fn unread(&self) -> usize {
        self.load.borrow().unread
    }

    /// Adds an event. Its call no longer holds `released` bytes of arguments.
    fn add(&self, event: Completion, released: usize) {
        self.load.send_if_modified(|load| {
            load.argument_bytes -= released;
            load.unread += 1;
            load.unread_bytes += event.bytes();
            false
        });
        if self.mailbox.add(event) {
            self.mailbox.ring();
        }
    }

    async fn until(&self, has_capacity: impl Fn(&QueueUsage) -> bool) {
        // It cannot fail, because `self` has the sender.
        let _ = self.load.subscribe().wait_for(has_capacity).await;
    }
}

impl AsFd for Events {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.mailbox.as_fd()
    }
}

/// Adds the events of one call. Dropping it adds the last one, so the call has that even after a panic.
pub(super) struct EventSender {
    events: Arc<Events>,
    tag: usize,
    bytes: usize,
    last: Option<Result<Output, Failure>>,
}

impl EventSender {
    /// Waits until the program has taken enough events for another call to begin.
    pub(super) async fn space_for_response(&self) {
        self.events.until(|load| load.unread_bytes < MAX_BYTES).await;
    }

    /// Adds an event of a watch, once the program has taken enough of the earlier ones.
    pub(super) async fn report(&self, output: Result<Output, Failure>) {
        self.events.until(|load| load.unread < PAUSE_AT_EVENTS && load.unread_bytes < PAUSE_AT_BYTES).await;
        self.report_now(output);
    }

    /// Adds an event that is not the last one.
    pub(super) fn report_now(&self, output: Result<Output, Failure>) {
        self.events.add(Completion { tag: self.tag, output, more: true }, 0);
    }

    /// Adds the last event.
    pub(super) fn finish(mut self, output: Result<Output, Failure>) {
        self.last = Some(output);
    }
}

impl Drop for EventSender {
    fn drop(&mut self) {
        let lost = || Err(Failure::new(FailureCode::OutcomeUnknown, "the call ended without a result"));
        let output = self.last.take().unwrap_or_else(lost);
        self.events.add(Completion { tag: self.tag, output, more: false }, self.bytes);
    }
}
