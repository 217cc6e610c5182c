//! Takes the replica's answers to the callers.
//!
//! To wake a task on another thread costs a system call. So if a turn answers several callers on the same
//! thread, the event loop wakes only the first one, and gives it a parcel with the other answers. The parcel
//! delivers them when it is dropped: by that caller on its own thread, or with the call if that is cancelled.
//! If neither happens in time, or the event loop ends, the event loop delivers them itself.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use raft_core::replica::Reply;
use raft_core::types::Time;
use raft_fork::sync::Mutex;
use tokio::sync::oneshot;

use super::RequestError;

/// How long a parcel may take. Its caller may not be polled, although the other callers wait.
const PATIENCE: Duration = Duration::from_millis(5);

/// The most threads for which a turn collects answers. With more threads, few callers share one.
const MOST_THREADS: usize = 32;

/// Returns a number for the calling thread. Unlike `thread::current`, this works while the thread ends.
fn this_thread() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    thread_local! {
        static NUMBER: u64 = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| *number)
}

/// The replica's answer to a client. `error` is set if the event loop knows more than `reply` says.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) reply: Reply,
    pub(crate) error: Option<Box<RequestError>>,
    /// Other callers wait until this is dropped.
    parcel: Option<Parcel>,
}

impl Answer {
    pub(super) fn new(reply: Reply, error: Option<RequestError>) -> Answer {
        Answer { reply, error: error.map(Box::new), parcel: None }
    }
}

/// Where a caller waits for its answer.
#[derive(Debug)]
pub(crate) struct Respond {
    sender: oneshot::Sender<Answer>,
    thread: u64,
}

impl From<oneshot::Sender<Answer>> for Respond {
    /// For a caller on this thread.
    fn from(sender: oneshot::Sender<Answer>) -> Respond {
        Respond { sender, thread: this_thread() }
    }
}

impl Respond {
    /// Answers at once.
    pub(super) fn send(self, answer: Answer) {
        // Ignore the error: the client has gone.
        let _ = self.sender.send(answer);
    }
}

type Letters = Vec<(Respond, Answer)>;

/// Answers for callers on one thread.
#[derive(Debug)]
struct Parcel(Arc<Mutex<Letters>>);

impl Drop for Parcel {
    fn drop(&mut self) {
        let letters = std::mem::take(&mut *self.0.lock());
        for (respond, answer) in letters {
            respond.send(answer);
        }
    }
}

/// Collects the answers of a turn. Dropping it delivers all answers that have not arrived.
#[derive(Debug, Default)]
pub(super) struct Courier {
    collected: Vec<(u64, Letters)>,
    /// Parcels that may not be delivered yet, each with the time at which it is overdue.
    under_way: VecDeque<(Weak<Mutex<Letters>>, Time)>,
}

impl Courier {
    /// Adds an answer, which leaves with the next call of [`Courier::leave`] at the latest.
    pub(super) fn add(&mut self, respond: Respond, answer: Answer) {
        let thread = respond.thread;
        if let Some((_, letters)) = self.collected.iter_mut().find(|(known, _)| *known == thread) {
            letters.push((respond, answer));
        } else if thread == this_thread() || self.collected.len() == MOST_THREADS {
            respond.send(answer);
        } else {
            self.collected.push((thread, vec![(respond, answer)]));
        }
    }

    /// Sends the collected answers, and delivers the parcels that are overdue.
    pub(super) fn leave(&mut self, now: Time) {
        let is_over = |(parcel, due): &mut (Weak<_>, Time)| parcel.strong_count() == 0 || *due <= now;
        while let Some((parcel, _)) = self.under_way.pop_front_if(is_over) {
            drop(parcel.upgrade().map(Parcel));
        }
        for (_, mut letters) in self.collected.drain(..) {
            let (respond, mut answer) = letters.remove(0);
            if !letters.is_empty() {
                let letters = Arc::new(Mutex::new(letters));
                self.under_way.push_back((Arc::downgrade(&letters), now + PATIENCE));
                answer.parcel = Some(Parcel(letters));
            }
            respond.send(answer);
        }
    }

    /// When to call [`Courier::leave`] even without new answers.
    pub(super) fn due(&self) -> Option<Time> {
        self.under_way.front().map(|(_, due)| *due)
    }
}

impl Drop for Courier {
    fn drop(&mut self) {
        // The first call sends what a turn that panicked has collected.
        self.leave(Time::ZERO);
        self.leave(Time::from_micros(u64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use bytes::Bytes;

    use super::*;

    type Waiting = oneshot::Receiver<Answer>;

    /// Adds answers for so many callers, who share a new thread. Each answer is the number of its caller.
    fn answer(courier: &mut Courier, callers: u8) -> Vec<Waiting> {
        let call = |_| {
            let (sender, waiting) = oneshot::channel();
            (Respond::from(sender), waiting)
        };
        let calls: Vec<_> = thread::spawn(move || (0..callers).map(call).collect()).join().unwrap();
        let add = |(number, (respond, waiting))| {
            courier.add(respond, Answer::new(Reply::Found(Bytes::from(vec![number])), None));
            waiting
        };
        (0..callers).zip(calls).map(add).collect()
    }

    fn arrived(waiting: &[Waiting]) -> Vec<bool> {
        waiting.iter().map(|waiting| !waiting.is_empty()).collect()
    }

    #[test]
    fn the_first_caller_on_each_thread_wakes_the_others_there() {
        let mut courier = Courier::default();
        let mut here = answer(&mut courier, 3);
        let there = answer(&mut courier, 2);
        courier.leave(Time::ZERO);
        assert_eq!((arrived(&here), arrived(&there)), (vec![true, false, false], vec![true, false]));
        for (number, waiting) in (0..).zip(&mut here) {
            assert_eq!(waiting.try_recv().unwrap().reply, Reply::Found(Bytes::from(vec![number])));
        }
        assert_eq!(arrived(&there), [true, false]);
    }

    #[test]
    fn a_cancelled_call_holds_nobody_up() {
        for is_cancelled_early in [true, false] {
            let mut courier = Courier::default();
            let mut waiting = answer(&mut courier, 3);
            let first = Some(waiting.remove(0)).filter(|_| !is_cancelled_early);
            courier.leave(Time::ZERO);
            drop(first);
            assert_eq!(arrived(&waiting), [true, true]);
            courier.leave(Time::ZERO);
            assert_eq!(courier.due(), None);
        }
    }

    #[test]
    fn a_call_that_is_not_polled_holds_the_others_up_only_for_a_moment() {
        let mut courier = Courier::default();
        let waiting = answer(&mut courier, 2);
        courier.leave(Time::ZERO);
        courier.leave(Time::from_micros(1));
        assert_eq!((arrived(&waiting), courier.due()), (vec![true, false], Some(Time::ZERO + PATIENCE)));
        courier.leave(Time::ZERO + PATIENCE);
        assert_eq!((arrived(&waiting), courier.due()), (vec![true, true], None));
    }

    #[test]
    fn no_answer_is_lost_when_the_event_loop_ends() {
        let mut courier = Courier::default();
        let under_way = answer(&mut courier, 2);
        courier.leave(Time::ZERO);
        let collected = answer(&mut courier, 2);
        drop(courier);
        assert_eq!([arrived(&under_way), arrived(&collected)], [[true, true]; 2]);
    }

    #[test]
    fn callers_on_the_own_thread_and_on_too_many_threads_are_answered_at_once() {
        let mut courier = Courier::default();
        let (sender, own) = oneshot::channel();
        courier.add(sender.into(), Answer::new(Reply::Found(Bytes::new()), None));
        assert!(!own.is_empty());
        let _collected: Vec<_> = (0..MOST_THREADS).map(|_| answer(&mut courier, 1)).collect();
        assert_eq!(arrived(&answer(&mut courier, 2)), [true, true]);
    }
}
