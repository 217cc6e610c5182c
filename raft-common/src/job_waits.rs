//! The callers of one client or node that wait for jobs, and what it last saw of each queue.
//!
//! A queue has one wait at the node, and its callers line up behind it. Each waiting job gives one caller a
//! turn to claim. Wrong numbers here only cost a request or a short delay.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use crate::failure::Failure;

/// How long a job is left to the caller whose turn it is. That caller may be suspended, or never claim.
const TURN_DURATION: Duration = Duration::from_millis(250);
/// For how long a response's number of waiting jobs gives turns.
const COUNT_LIFETIME: Duration = Duration::from_secs(1);
/// A busy consumer leaves up to this many waiting jobs to the idle ones.
pub const MAX_LEFT_TO_IDLE: u64 = 4;
/// From this many queues on, those that are not in use are forgotten.
const MAX_UNUSED_QUEUES: usize = 1024;

/// The state of all queues.
#[derive(Debug, Default)]
pub struct JobWaits {
    queues: Mutex<HashMap<String, Arc<QueueWaits>>>,
    /// Each background write of a queue has a receiver.
    writes: watch::Sender<()>,
}

impl JobWaits {
    /// Returns the state of one queue.
    pub fn of(&self, name: &str) -> Arc<QueueWaits> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(name) {
            return Arc::clone(queue);
        }
        if queues.len() >= MAX_UNUSED_QUEUES && queues.len().is_power_of_two() {
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
        }
        Arc::clone(queues.entry(name.to_owned()).or_default())
    }

    /// Counts a background write that takes or returns jobs, until the result is dropped.
    pub fn begin_write(&self) -> impl Send + use<> {
        self.writes.subscribe()
    }

    /// Waits until no such write is running.
    pub async fn writes_ended(&self) {
        self.writes.closed().await;
    }
}

/// Whether a consumer could start a job at once. Each kind has its own line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    /// It takes any job.
    Idle,
    /// It takes only jobs that idle consumers leave.
    Busy,
}

/// What the task that serves a line does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The line is empty. The next caller starts another task.
    End,
    /// A caller is about to claim, and its response will have the number of jobs.
    PauseUntil(Instant),
    /// It waits at the node.
    Wait,
}

/// The state of one queue.
#[derive(Debug, Default)]
pub struct QueueWaits {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The number of waiting jobs in the last response, and when that arrived.
    count: Option<(u64, Instant)>,
    /// When each turn ends whose caller has not claimed yet.
    turns: VecDeque<Instant>,
    lines: [Line; 2],
    next_caller: u64,
    has_checked_keys: bool,
    /// Until when the node is assumed to be of a release that cannot wait.
    polls_until: Option<Instant>,
}

#[derive(Debug, Default)]
struct Line {
    callers: BTreeMap<u64, oneshot::Sender<Result<u64, Failure>>>,
    has_task: bool,
}

impl State {
    fn line(&mut self, consumer: Consumer) -> &mut Line {
        &mut self.lines[consumer as usize]
    }

    /// Returns the number of waiting jobs, if one of them is left for this kind of consumer.
    fn offer(&self, consumer: Consumer) -> Option<u64> {
        let (waiting, _) = self.count.filter(|(_, seen)| seen.elapsed() < COUNT_LIFETIME)?;
        let left_to_idle = if consumer == Consumer::Busy { MAX_LEFT_TO_IDLE } else { 0 };
        (waiting > self.turns.len() as u64 + left_to_idle).then_some(waiting)
    }

    fn begin_turn(&mut self) {
        self.turns.push_back(Instant::now() + TURN_DURATION);
    }

    /// Returns false if the line is empty.
    fn wake_first(&mut self, consumer: Consumer, waiting: u64) -> bool {
        let Some((_, caller)) = self.line(consumer).callers.pop_first() else { return false };
        if caller.send(Ok(waiting)).is_ok() {
            self.begin_turn();
        }
        true
    }

    fn give_turns(&mut self) {
        let now = Instant::now();
        self.turns.retain(|end| *end > now);
        for consumer in [Consumer::Idle, Consumer::Busy] {
            while let Some(waiting) = self.offer(consumer) {
                let has_woken = self.wake_first(consumer, waiting);
                if !has_woken {
                    break;
                }
            }
        }
    }
}

impl QueueWaits {
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.give_turns();
        drop(state);
        self.changed.notify_waiters();
    }

    /// Returns the number of waiting jobs in the last response.
    pub fn last_count(&self) -> u64 {
        self.state.lock().count.map_or(0, |(waiting, _)| waiting)
    }

    /// Records the number of waiting jobs in a response.
    pub fn record(&self, waiting: u64) {
        self.update(|state| state.count = Some((waiting, Instant::now())));
    }

    /// As [`QueueWaits::record`], unless callers are in line. The node then chooses who gets the new jobs.
    pub fn record_put(&self, waiting: u64) {
        let has_callers = self.state.lock().lines.iter().any(|line| !line.callers.is_empty());
        if !has_callers {
            self.record(waiting);
        }
    }

    /// Records the response to a claim, which ends a turn.
    pub fn record_claim(&self, waiting: u64) {
        self.update(|state| {
            state.turns.pop_front();
            state.count = Some((waiting, Instant::now()));
        });
    }

    /// Records the response to a line's wait. The node expects a claim if there are jobs.
    pub fn record_wait(&self, consumer: Consumer, waiting: u64) {
        self.update(|state| {
            state.count = Some((waiting, Instant::now()));
            if waiting > 0 {
                state.wake_first(consumer, waiting);
            }
        });
    }

    /// Fails all callers of a line.
    pub fn fail(&self, consumer: Consumer, failure: &Failure) {
        let callers = std::mem::take(&mut self.state.lock().line(consumer).callers);
        for caller in callers.into_values() {
            // The caller may have been cancelled.
            let _ = caller.send(Err(failure.clone()));
        }
    }

    /// Takes a turn if the last response showed a job that is left, and returns the number of waiting jobs.
    pub fn take_turn(&self, consumer: Consumer) -> Option<u64> {
        let mut state = self.state.lock();
        state.give_turns();
        let waiting = state.offer(consumer)?;
        state.begin_turn();
        Some(waiting)
    }

    /// Joins the end of a line. Also returns whether the caller must start the task that serves the line.
    pub fn join(&self, consumer: Consumer) -> (Place<'_>, bool) {
        let (sender, turn) = oneshot::channel();
        let mut state = self.state.lock();
        let number = state.next_caller;
        state.next_caller += 1;
        state.line(consumer).callers.insert(number, sender);
        let had_task = std::mem::replace(&mut state.line(consumer).has_task, true);
        state.give_turns();
        (Place { queue: self, consumer, number, turn }, !had_task)
    }

    /// Gives the turns that have ended to the next callers, and decides what the line's task does.
    pub fn next_step(&self, consumer: Consumer) -> Step {
        let mut state = self.state.lock();
        state.give_turns();
        if state.line(consumer).callers.is_empty() {
            state.line(consumer).has_task = false;
            return Step::End;
        }
        state.turns.front().map_or(Step::Wait, |end| Step::PauseUntil(*end))
    }

    /// Completes at the first change after this call.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Waits until a line has no callers.
    pub async fn emptied(&self, consumer: Consumer) {
        loop {
            let changed = self.changed();
            if self.state.lock().line(consumer).callers.is_empty() {
                return;
            }
            changed.await;
        }
    }

    /// Records whether a wait has searched for items that are no jobs, and returns the previous value.
    pub fn replace_has_checked_keys(&self, has_checked: bool) -> bool {
        std::mem::replace(&mut self.state.lock().has_checked_keys, has_checked)
    }

    /// Records that the node cannot wait, so that it is polled for this time.
    pub fn poll_for(&self, period: Duration) {
        self.state.lock().polls_until = Some(Instant::now() + period);
    }

    /// Whether that time still lasts.
    pub fn must_poll(&self) -> bool {
        self.state.lock().polls_until.is_some_and(|until| Instant::now() < until)
    }
}

/// A caller's place in a line. Dropping it leaves the line, and passes an unused turn on.
#[derive(Debug)]
pub struct Place<'a> {
    queue: &'a QueueWaits,
    consumer: Consumer,
    number: u64,
    turn: oneshot::Receiver<Result<u64, Failure>>,
}

impl Place<'_> {
    /// Waits for the caller's turn, and returns the number of waiting jobs.
    pub async fn turn(mut self) -> Result<u64, Failure> {
        (&mut self.turn).await.expect("a caller that is removed from its line gets a result")
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.queue.update(|state| {
            state.line(self.consumer).callers.remove(&self.number);
            if let Ok(Ok(_)) = self.turn.try_recv() {
                state.turns.pop_back();
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::Consumer::{Busy, Idle};
    use super::*;

    fn has_turn(place: &Place<'_>) -> bool {
        !place.turn.is_empty()
    }

    #[tokio::test(start_paused = true)]
    async fn each_job_wakes_one_caller_in_order() {
        let queue = QueueWaits::default();
        let (places, starts_task): (Vec<_>, Vec<_>) = (0..3).map(|_| queue.join(Idle)).unzip();
        assert_eq!(starts_task, [true, false, false]);
        assert_eq!(queue.next_step(Idle), Step::Wait);
        queue.record_wait(Idle, 2);
        assert_eq!(places.iter().map(has_turn).collect::<Vec<_>>(), [true, true, false]);
        assert!(matches!(queue.next_step(Idle), Step::PauseUntil(_)));
        queue.record_claim(1);
        queue.record_claim(0);
        assert!(!has_turn(&places[2]));
        assert_eq!(queue.next_step(Idle), Step::Wait);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_or_suspended_caller_passes_its_turn_on() {
        let queue = QueueWaits::default();
        let [cancelled, suspended, last] = [(); 3].map(|()| queue.join(Idle).0);
        queue.record_wait(Idle, 1);
        drop(cancelled);
        assert!(has_turn(&suspended) && !has_turn(&last));
        tokio::time::advance(TURN_DURATION).await;
        assert_eq!(queue.next_step(Idle), Step::End);
        assert_eq!(last.turn().now_or_never(), Some(Ok(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_count_gives_turns_briefly_and_to_busy_consumers_only_in_a_backlog() {
        let queue = QueueWaits::default();
        queue.record(MAX_LEFT_TO_IDLE + 1);
        assert_eq!([Busy, Busy, Idle].map(|consumer| queue.take_turn(consumer)), [Some(5), None, Some(5)]);
        tokio::time::advance(COUNT_LIFETIME).await;
        assert_eq!(queue.take_turn(Idle), None);
    }

    #[test]
    fn only_unused_queues_are_forgotten() {
        let waits = JobWaits::default();
        let used = waits.of("used");
        (0..10 * MAX_UNUSED_QUEUES).for_each(|number| drop(waits.of(&number.to_string())));
        assert!(waits.queues.lock().len() <= MAX_UNUSED_QUEUES);
        assert!(Arc::ptr_eq(&used, &waits.of("used")));
    }
}
