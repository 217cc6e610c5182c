//! Waits for the next turn of the event loop: for inputs, for reports of the disk, or for a deadline.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use raft_core::replica::Event;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::polling::{self, Polling};
use crate::disk::Completion;
use crate::node::LoopLatency;
use crate::node::inbox::Input;

/// A turn takes half of the requests under way, within these bounds. The followers then work on its entries
/// while the leader takes the other half.
const BATCH: usize = 128;
const LARGEST_BATCH: usize = 1024;

/// With more inputs waiting than this, the node is overloaded. Turns then follow each other at once, or the
/// connections that bring new inputs would get more of the thread than the replica.
const CROWD: usize = 2048;

/// If the timer fires later than this, the thread was busy, and sockets may hold unread messages.
const LATE: Duration = Duration::from_millis(20);

/// If the timer fires this late, the process or its machine was probably suspended. The other threads then
/// need a moment, too.
const STOOD_STILL: Duration = Duration::from_millis(200);
const AWAKE: Duration = Duration::from_millis(10);

/// What the last turn has left behind.
#[derive(Clone, Copy)]
pub(super) struct LastTurn {
    /// Whether it has queued messages for peers.
    pub(super) has_messages: bool,
    /// Whether it has answered clients.
    pub(super) has_answers: bool,
    /// How many clients still wait.
    pub(super) open: usize,
}

/// What the event loop receives.
pub(super) struct Intake {
    pub(super) inbox: mpsc::Receiver<Input>,
    completions: mpsc::UnboundedReceiver<Completion>,
    /// For the next turn.
    pub(super) inputs: Vec<Input>,
    pub(super) done: Vec<Completion>,
    /// Rings at the deadline or before it. Most turns postpone the deadline, and to set a timer again can
    /// cost a system call.
    alarm: Pin<Box<Sleep>>,
    polling: Polling,
}

impl Intake {
    pub(super) fn new(
        inbox: mpsc::Receiver<Input>,
        completions: mpsc::UnboundedReceiver<Completion>,
    ) -> Intake {
        let alarm = Box::pin(sleep_until(Instant::now()));
        Intake {
            inbox,
            completions,
            inputs: Vec::new(),
            done: Vec::new(),
            alarm,
            polling: Polling::default(),
        }
    }

    /// Lets the runtime serve the sockets, and collects the reports of the disk, but takes no inputs.
    pub(super) async fn pause(&mut self) {
        yield_now().await;
        self.done.extend(std::iter::from_fn(|| self.completions.try_recv().ok()));
    }

    /// As [`Intake::pause`], but also takes the inputs of a turn if there are any.
    pub(super) async fn glance(&mut self) {
        self.pause().await;
        self.inputs.extend(std::iter::from_fn(|| self.inbox.try_recv().ok()).take(BATCH));
    }

    /// Waits until something has arrived or the deadline has come.
    pub(super) async fn wait(&mut self, deadline: Instant, after: LastTurn, pace: &LoopLatency) {
        let began = Instant::now();
        let LastTurn { has_messages, has_answers, open } = after;
        let is_active = has_messages || has_answers || open > 0;
        match self.inbox.len() {
            few if has_messages && open > BATCH && few < BATCH.min(open / 4) => self.give_way().await,
            0 if is_active && open <= BATCH && self.polling.pays(began) => self.stay_awake(began).await,
            // Let the connections send first.
            1..=CROWD if has_messages => yield_now().await,
            _ => {}
        }
        let most = ((open + self.inbox.len()) / 2).clamp(BATCH, LARGEST_BATCH);
        if deadline < self.alarm.deadline() {
            self.alarm.as_mut().reset(deadline);
        }
        let has_rung = poll_fn(|context| self.poll(context, deadline, most)).await;
        let now = Instant::now();
        self.polling.waited(now - began);
        let late = now - deadline;
        if has_rung {
            pace.late(late);
        }
        if late > LATE {
            tracing::debug!(?late, "the clock was kept waiting");
            // Let the runtime read the connections first: a heartbeat of the leader may be waiting there.
            // Let the disk answer, too, or it would seem to have hung while the process stood still.
            if late > STOOD_STILL {
                sleep(AWAKE).await;
            }
            self.pause().await;
            self.inputs.extend(std::iter::from_fn(|| self.inbox.try_recv().ok()));
        }
    }

    /// Polls for a moment. Other tasks and threads go first.
    async fn stay_awake(&mut self, began: Instant) {
        loop {
            yield_now().await;
            if self.is_empty() {
                std::thread::yield_now();
            }
            let now = Instant::now();
            let has_arrived = !self.is_empty();
            if has_arrived || now - began >= polling::LONGEST {
                return self.polling.ended(now, now - began, has_arrived);
            }
        }
    }

    /// Lets the connections send, and other threads run. Otherwise the loop would keep pace with a busy
    /// caller on another core, and spend a turn and a message on every few requests.
    async fn give_way(&mut self) {
        yield_now().await;
        if self.offer_core() {
            yield_now().await;
        }
    }

    /// Lets other threads run on this core, unless one has kept it for long lately. Returns whether it did.
    pub(super) fn offer_core(&mut self) -> bool {
        let yielded = Instant::now();
        if self.polling.is_paused(yielded) {
            return false;
        }
        std::thread::yield_now();
        self.polling.gave_way(Instant::now(), yielded.elapsed());
        true
    }

    fn is_empty(&self) -> bool {
        self.inbox.is_empty() && self.completions.is_empty()
    }

    /// Takes what has arrived. Returns `true` if that is nothing, and the deadline has come.
    fn poll(&mut self, context: &mut Context<'_>, deadline: Instant, most: usize) -> Poll<bool> {
        // A closed channel is always ready, and empty.
        let _ = self.completions.poll_recv_many(context, &mut self.done, 16);
        let _ = self.inbox.poll_recv_many(context, &mut self.inputs, most);
        if !self.done.is_empty() || !self.inputs.is_empty() {
            return Poll::Ready(false);
        }
        while self.alarm.as_mut().poll(context).is_ready() {
            if self.alarm.deadline() >= deadline {
                return Poll::Ready(true);
            }
            self.alarm.as_mut().reset(deadline);
        }
        Poll::Pending
    }
}

/// Returns the event for a report of the disk.
pub(super) fn event_of(completion: Completion) -> Event {
    match completion {
        Completion::Persisted(seq) => Event::Persisted(seq),
        Completion::Aside { seq, outcome } => Event::AsideDone { seq, outcome },
        Completion::Full(failure) => Event::DiskFull { reason: failure.to_string() },
        Completion::HasRoom => Event::DiskHasRoom,
        Completion::Failed(failure) => Event::DiskFailed { reason: failure.to_string() },
    }
}
