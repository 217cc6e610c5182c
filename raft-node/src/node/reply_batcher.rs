//! Delivers the replica's replies to callers, batched by thread.
//!
//! Waking a task on another thread costs a system call. So if an iteration has replies for several callers on
//! the same thread, the event loop wakes only the first one, and gives it a batch with the other replies. The
//! batch delivers them when it is dropped: by that caller on its own thread, or with the call if that is
//! cancelled. If neither happens in time, or the event loop ends, the event loop delivers them itself.
//!
//! Batching gives 1.38 times the reads of an embedded node with 256 concurrent callers, on three nodes with
//! disks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use raft_core::kv::Item;
use raft_core::replica::Reply;
use raft_core::types::Time;
use raft_fork::sync::Mutex;
use tokio::sync::oneshot;

use super::RequestError;
use super::delete_log::{LargeDelete, PendingDelete};
use crate::api::disconnect::RequestFlag;

/// How long a batch may stay undelivered. Its caller may not be polled, although the other callers wait.
const MAX_DELIVERY_DELAY: Duration = Duration::from_millis(5);

/// The maximum number of threads for which an iteration collects replies. With more threads, few callers
/// share one.
const MAX_THREADS: usize = 32;

/// Returns a number for the calling thread. Unlike `thread::current`, this works while the thread ends.
fn this_thread() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    thread_local! {
        static NUMBER: u64 = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| *number)
}

/// The replica's reply to a client. `error` is set if the event loop knows more than `reply` says.
#[derive(Debug)]
pub(crate) struct NodeReply {
    pub(crate) reply: Reply,
    pub(crate) error: Option<Box<RequestError>>,
    /// What a get has found.
    pub(crate) item: Option<Item>,
    /// Other callers wait until this is dropped.
    batch: Option<ReplyBatch>,
}

impl NodeReply {
    pub(super) fn new(reply: Reply, error: Option<RequestError>) -> NodeReply {
        NodeReply { reply, error: error.map(Box::new), item: None, batch: None }
    }

    pub(super) fn of_item(item: Option<Item>) -> NodeReply {
        NodeReply { reply: Reply::Found(Bytes::new()), error: None, item, batch: None }
    }
}

/// Sends a reply to a waiting caller.
#[derive(Debug)]
pub(crate) struct ReplySender {
    sender: oneshot::Sender<NodeReply>,
    thread: u64,
    disconnect: Option<RequestFlag>,
    delete: Option<Box<PendingDelete>>,
}

impl From<oneshot::Sender<NodeReply>> for ReplySender {
    /// For a caller on this thread.
    fn from(sender: oneshot::Sender<NodeReply>) -> ReplySender {
        ReplySender { sender, thread: this_thread(), disconnect: None, delete: None }
    }
}

impl ReplySender {
    /// For the caller of a write, on this thread.
    pub(super) fn of_writer(
        sender: oneshot::Sender<NodeReply>,
        delete: Option<Box<PendingDelete>>,
    ) -> ReplySender {
        ReplySender { disconnect: RequestFlag::current(), delete, ..sender.into() }
    }

    /// Logs the write if it has deleted many keys.
    pub(super) fn log_delete(&self, reply: &Reply) -> Option<LargeDelete> {
        let Reply::Done(outcome) = reply else { return None };
        self.delete.as_ref()?.log(outcome)
    }

    /// Whether the caller has certainly given up.
    pub(super) fn is_cancelled(&self) -> bool {
        self.sender.is_closed() || self.disconnect.as_ref().is_some_and(RequestFlag::has_cancelled)
    }

    /// Also true if the client has only closed its sending side, which looks the same.
    pub(super) fn may_be_gone(&self) -> bool {
        self.sender.is_closed() || self.disconnect.as_ref().is_some_and(RequestFlag::may_have_disconnected)
    }

    /// Sends the reply without batching.
    pub(super) fn send(self, answer: NodeReply) {
        // Ignore the error: the client has gone.
        let _ = self.sender.send(answer);
    }
}

type Replies = Vec<(ReplySender, NodeReply)>;

/// Replies for callers on one thread. Dropping it delivers them.
#[derive(Debug)]
struct ReplyBatch(Arc<Mutex<Replies>>);

impl Drop for ReplyBatch {
    fn drop(&mut self) {
        let replies = std::mem::take(&mut *self.0.lock());
        for (respond, answer) in replies {
            respond.send(answer);
        }
    }
}

/// Collects the replies of one iteration. Dropping it delivers all outstanding replies.
#[derive(Debug, Default)]
pub(super) struct ReplyBatcher {
    collected: Vec<(u64, Replies)>,
    /// Batches that may not be delivered yet, each with the time at which it is overdue.
    in_flight: VecDeque<(Weak<Mutex<Replies>>, Time)>,
}

impl ReplyBatcher {
    /// Adds a reply, which is sent by the next call of [`ReplyBatcher::flush`] at the latest.
    pub(super) fn add(&mut self, respond: ReplySender, answer: NodeReply) {
        let thread = respond.thread;
        if let Some((_, replies)) = self.collected.iter_mut().find(|(known, _)| *known == thread) {
            replies.push((respond, answer));
        } else if thread == this_thread() || self.collected.len() == MAX_THREADS {
            respond.send(answer);
        } else {
            self.collected.push((thread, vec![(respond, answer)]));
        }
    }

    /// Sends the collected replies, and delivers the batches that are overdue.
    pub(super) fn flush(&mut self, now: Time) {
        let is_over = |(batch, due): &mut (Weak<_>, Time)| batch.strong_count() == 0 || *due <= now;
        while let Some((batch, _)) = self.in_flight.pop_front_if(is_over) {
            drop(batch.upgrade().map(ReplyBatch));
        }
        for (_, mut replies) in self.collected.drain(..) {
            let (respond, mut answer) = replies.remove(0);
            if !replies.is_empty() {
                let replies = Arc::new(Mutex::new(replies));
                self.in_flight.push_back((Arc::downgrade(&replies), now + MAX_DELIVERY_DELAY));
                answer.batch = Some(ReplyBatch(replies));
            }
            respond.send(answer);
        }
    }

    /// When to call [`ReplyBatcher::flush`] even without new replies.
    pub(super) fn due(&self) -> Option<Time> {
        self.in_flight.front().map(|(_, due)| *due)
    }
}

impl Drop for ReplyBatcher {
    fn drop(&mut self) {
        // The first call sends what an iteration that panicked has collected.
        self.flush(Time::ZERO);
        self.flush(Time::from_micros(u64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    type Waiting = oneshot::Receiver<NodeReply>;

    /// Adds replies for this many callers, which share a new thread. Each reply is the number of its caller.
    fn answer(batcher: &mut ReplyBatcher, callers: u8) -> Vec<Waiting> {
        let call = |_| {
            let (sender, waiting) = oneshot::channel();
            (ReplySender::from(sender), waiting)
        };
        let calls: Vec<_> = thread::spawn(move || (0..callers).map(call).collect()).join().unwrap();
        let add = |(number, (respond, waiting))| {
            batcher.add(respond, NodeReply::new(Reply::Found(Bytes::from(vec![number])), None));
            waiting
        };
        (0..callers).zip(calls).map(add).collect()
    }

    fn arrived(waiting: &[Waiting]) -> Vec<bool> {
        waiting.iter().map(|waiting| !waiting.is_empty()).collect()
    }

    #[test]
    fn the_first_caller_on_each_thread_wakes_the_others_there() {
        let mut batcher = ReplyBatcher::default();
        let mut here = answer(&mut batcher, 3);
        let there = answer(&mut batcher, 2);
        batcher.flush(Time::ZERO);
        assert_eq!((arrived(&here), arrived(&there)), (vec![true, false, false], vec![true, false]));
        for (number, waiting) in (0..).zip(&mut here) {
            assert_eq!(waiting.try_recv().unwrap().reply, Reply::Found(Bytes::from(vec![number])));
        }
        assert_eq!(arrived(&there), [true, false]);
    }

    #[test]
    fn a_cancelled_call_delays_no_other() {
        for is_cancelled_early in [true, false] {
            let mut batcher = ReplyBatcher::default();
            let mut waiting = answer(&mut batcher, 3);
            let first = (!is_cancelled_early).then_some(waiting.remove(0));
            batcher.flush(Time::ZERO);
            drop(first);
            assert_eq!(arrived(&waiting), [true, true]);
            batcher.flush(Time::ZERO);
            assert_eq!(batcher.due(), None);
        }
    }

    #[test]
    fn a_call_that_is_not_polled_delays_the_others_only_briefly() {
        let mut batcher = ReplyBatcher::default();
        let waiting = answer(&mut batcher, 2);
        batcher.flush(Time::ZERO);
        batcher.flush(Time::from_micros(1));
        assert_eq!(
            (arrived(&waiting), batcher.due()),
            (vec![true, false], Some(Time::ZERO + MAX_DELIVERY_DELAY))
        );
        batcher.flush(Time::ZERO + MAX_DELIVERY_DELAY);
        assert_eq!((arrived(&waiting), batcher.due()), (vec![true, true], None));
    }

    #[test]
    fn no_response_is_lost_when_the_event_loop_ends() {
        let mut batcher = ReplyBatcher::default();
        let in_flight = answer(&mut batcher, 2);
        batcher.flush(Time::ZERO);
        let collected = answer(&mut batcher, 2);
        drop(batcher);
        assert_eq!([arrived(&in_flight), arrived(&collected)], [[true, true]; 2]);
    }

    #[test]
    fn callers_on_the_own_thread_and_on_too_many_threads_are_answered_at_once() {
        let mut batcher = ReplyBatcher::default();
        let (sender, own) = oneshot::channel();
        batcher.add(sender.into(), NodeReply::new(Reply::Found(Bytes::new()), None));
        assert!(!own.is_empty());
        let _collected: Vec<_> = (0..MAX_THREADS).map(|_| answer(&mut batcher, 1)).collect();
        assert_eq!(arrived(&answer(&mut batcher, 2)), [true, true]);
    }
}
