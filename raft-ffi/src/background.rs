//! Threads that carry out calls for programs that must not wait. They start when they are needed, and end
//! when they are idle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_fork::sync::{Condvar, Mutex};
use raft_node::threads;

use crate::problem::{Problem, guard};
use crate::status::raft_status::{RAFT_OVERLOADED, RAFT_SYSTEM};

/// The most calls that a handle carries out at a time. The others wait.
const MOST_THREADS: usize = 64;
/// The most calls that wait.
const MOST_WAITING: usize = 10_000;
/// How long a thread waits for another call.
const IDLE: Duration = Duration::from_secs(5);

type Work = Box<dyn FnOnce() + Send>;

/// The threads of a node or a client. Dropping this waits until they have carried out all calls.
#[derive(Debug, Default)]
pub(crate) struct Background {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    line: Mutex<Line>,
    changed: Condvar,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Line {
    waiting: VecDeque<Work>,
    /// The threads that take work, and how many of them have none.
    serving: usize,
    idle: usize,
    is_over: bool,
    threads: Vec<JoinHandle<()>>,
}

impl Background {
    /// Carries out `work` on another thread. After an error, it never runs.
    pub(crate) fn give(&self, work: Work) -> Result<(), Problem> {
        let mut line = self.shared.line.lock();
        if line.waiting.len() >= MOST_WAITING {
            let message = format!("{MOST_WAITING} calls wait already: try again later");
            return Err(Problem::new(RAFT_OVERLOADED, message));
        }
        if line.idle <= line.waiting.len() && line.serving < MOST_THREADS {
            // They are at their end. A thread that nobody waits for could outlive the handle.
            for ended in line.threads.extract_if(.., |thread| thread.is_finished()) {
                let _ = ended.join();
            }
            let shared = Arc::clone(&self.shared);
            match threads::spawn("raft-async", move || shared.serve()) {
                Ok(thread) => {
                    line.threads.push(thread);
                    line.serving += 1;
                }
                Err(error) if line.serving == 0 => {
                    return Err(Problem::new(RAFT_SYSTEM, format!("cannot start a thread: {error}")));
                }
                // The others will do it.
                Err(_) => {}
            }
        }
        line.waiting.push_back(work);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Returns a function that says whether this is being dropped, so that calls can end early.
    pub(crate) fn is_over(&self) -> impl Fn() -> bool + Send + 'static {
        let shared = Arc::clone(&self.shared);
        move || shared.line.lock().is_over
    }
}

impl Shared {
    fn serve(&self) {
        let mut line = self.line.lock();
        loop {
            if let Some(work) = line.waiting.pop_front() {
                drop(line);
                guard((), work);
                line = self.line.lock();
                continue;
            }
            if line.is_over {
                break;
            }
            line.idle += 1;
            let is_late = self.changed.wait_until(&mut line, Instant::now() + IDLE);
            line.idle -= 1;
            if is_late && line.waiting.is_empty() {
                break;
            }
        }
        line.serving -= 1;
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let threads = {
            let mut line = self.shared.line.lock();
            line.is_over = true;
            std::mem::take(&mut line.threads)
        };
        self.shared.changed.notify_all();
        for thread in threads {
            // A callback may free its node. Its own thread then ends after it.
            if thread.thread().id() != std::thread::current().id() {
                let _ = thread.join();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn all_work_is_done_before_the_end() {
        let background = Background::default();
        let done = Arc::new(AtomicUsize::new(0));
        for n in 0..500 {
            let done = Arc::clone(&done);
            let work = move || {
                done.fetch_add(1, Ordering::Relaxed);
                assert!(n % 100 > 0, "a panic ends neither the thread nor the rest");
            };
            background.give(Box::new(work)).unwrap();
        }
        assert!(background.shared.line.lock().serving <= MOST_THREADS);
        drop(background);
        assert_eq!(done.load(Ordering::Relaxed), 500);
    }

    #[test]
    fn a_thread_may_end_its_own_background() {
        let background = Arc::new(Mutex::new(Some(Background::default())));
        let (tell, told) = std::sync::mpsc::channel();
        let own = Arc::clone(&background);
        let work = move || {
            let taken = own.lock().take();
            drop(taken);
            tell.send(()).unwrap();
        };
        background.lock().as_ref().unwrap().give(Box::new(work)).unwrap();
        told.recv_timeout(Duration::from_secs(30)).unwrap();
    }
}
