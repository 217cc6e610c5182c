//! Lets the node's other tasks run between its clients' connections.
//!
//! Thousands of connections can be ready at the same time. If all of them ran before the replica, heartbeats
//! would wait for longer than an election timeout. So connections run in slices, and each slice begins after
//! everything that was ready at the end of the last one.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use raft_fork::sync::Mutex;

/// How many connections run in a slice.
const CONNECTIONS_PER_SLICE: usize = 256;

/// The slices of a server's connections.
#[derive(Debug)]
pub(super) struct FairScheduler(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// How many more connections can run in this slice.
    remaining: usize,
    /// Whether a connection is going to begin the next slice.
    has_first: bool,
    /// The connections that wait for later slices.
    queue: VecDeque<Waker>,
    /// How many connections have left the queue since the start.
    served: u64,
}

/// What a connection does when it is polled.
#[derive(Clone, Copy, Debug)]
enum NextStep {
    /// It runs if the slice has room, and joins the queue otherwise.
    TryRun,
    /// Its place in the queue. It runs once its slice has begun.
    Wait(u64),
    /// It begins a slice.
    Begin,
}

impl FairScheduler {
    pub(super) fn new() -> Arc<FairScheduler> {
        Arc::new(FairScheduler(Mutex::new(State { remaining: CONNECTIONS_PER_SLICE, ..State::default() })))
    }

    /// Runs a connection in slices.
    pub(super) fn run<F: Future>(
        self: &Arc<Self>,
        connection: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        // Without the box, the future would store the connection twice.
        let scheduler = Arc::clone(self);
        let mut connection = Box::pin(connection);
        let mut next = NextStep::TryRun;
        poll_fn(move |cx| {
            if let Some(later) = scheduler.wait(next, cx.waker()) {
                next = later;
                return Poll::Pending;
            }
            next = NextStep::TryRun;
            connection.as_mut().poll(cx)
        })
    }

    /// Returns what the connection does next if it must wait.
    fn wait(&self, next: NextStep, waker: &Waker) -> Option<NextStep> {
        let mut state = self.0.lock();
        match next {
            NextStep::TryRun if state.remaining > 0 => state.remaining -= 1,
            NextStep::TryRun if state.has_first => {
                let number = state.served + state.queue.len() as u64;
                state.queue.push_back(waker.clone());
                return Some(NextStep::Wait(number));
            }
            // Something else has woken it.
            NextStep::Wait(number) if number >= state.served => return Some(next),
            NextStep::Wait(_) if state.has_first || state.queue.is_empty() => {}
            NextStep::TryRun | NextStep::Wait(_) => {
                state.has_first = true;
                // The runtime polls this connection again after everything that is ready now.
                waker.wake_by_ref();
                return Some(NextStep::Begin);
            }
            NextStep::Begin => {
                let others = state.queue.len().min(CONNECTIONS_PER_SLICE - 1);
                state.remaining = CONNECTIONS_PER_SLICE - 1 - others;
                state.has_first = false;
                state.served += others as u64;
                let woken: Vec<Waker> = state.queue.drain(..others).collect();
                drop(state);
                woken.into_iter().for_each(Waker::wake);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::task::{JoinSet, yield_now};

    use super::*;

    #[tokio::test]
    async fn others_run_after_each_slice_and_all_connections_finish() {
        let scheduler = FairScheduler::new();
        let runs = Arc::new(AtomicUsize::new(0));
        let mut connections = JoinSet::new();
        for _ in 0..10 * CONNECTIONS_PER_SLICE {
            let runs = Arc::clone(&runs);
            connections.spawn(scheduler.run(async move {
                for _ in 0..5 {
                    runs.fetch_add(1, Ordering::Relaxed);
                    yield_now().await;
                }
            }));
        }
        let other = tokio::spawn(async move {
            let mut seen = 0;
            let mut max = 0;
            while seen < 50 * CONNECTIONS_PER_SLICE {
                yield_now().await;
                let now = runs.load(Ordering::Relaxed);
                max = max.max(now - seen);
                seen = now;
            }
            max
        });
        let max = other.await.unwrap();
        assert!((CONNECTIONS_PER_SLICE..=2 * CONNECTIONS_PER_SLICE).contains(&max), "{max} ran at once");
        while connections.join_next().await.is_some() {}
    }

    #[test]
    fn a_connection_that_something_else_wakes_stays_in_line() {
        let scheduler = FairScheduler::new();
        let waker = Waker::noop();
        let wait = |next| scheduler.wait(next, waker);
        for _ in 0..CONNECTIONS_PER_SLICE {
            assert!(wait(NextStep::TryRun).is_none());
        }
        assert_matches!(wait(NextStep::TryRun), Some(NextStep::Begin));
        for number in 0..2 * CONNECTIONS_PER_SLICE as u64 {
            assert_matches!(wait(NextStep::TryRun), Some(NextStep::Wait(given)) if given == number);
        }
        let soon = NextStep::Wait(1);
        let late = NextStep::Wait(CONNECTIONS_PER_SLICE as u64);
        assert_matches!(wait(soon), Some(NextStep::Wait(1)));
        assert!(wait(NextStep::Begin).is_none());
        assert_matches!(wait(NextStep::Wait(0)), Some(NextStep::Begin), "somebody begins the next slice");
        assert!(wait(soon).is_none() && wait(late).is_some());
        assert!(
            wait(NextStep::Begin).is_none() && wait(late).is_some_and(|next| matches!(next, NextStep::Begin))
        );
    }
}
