//! A thread pool for the asynchronous calls. Threads start on demand, and exit when they are idle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_common::system::threads;
use raft_fork::sync::{Condvar, Mutex};

use crate::error::{CallError, guard};
use crate::status::raft_status::{RAFT_OVERLOADED, RAFT_SYSTEM};

/// The maximum number of concurrent calls of a handle. Further calls are queued.
const MAX_THREADS: usize = 64;
/// The maximum number of queued calls.
const MAX_QUEUED_CALLS: usize = 10_000;
/// How long a thread waits for another call.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

type PoolTask = Box<dyn FnOnce() + Send>;

/// The threads of a node or a client. Dropping this waits until all calls have finished.
#[derive(Default)]
pub(crate) struct ThreadPool {
    shared: Arc<SharedPool>,
}

#[derive(Default)]
struct SharedPool {
    state: Mutex<PoolState>,
    changed: Condvar,
}

#[derive(Default)]
struct PoolState {
    waiting: VecDeque<PoolTask>,
    /// The number of worker threads, and how many of them are idle.
    workers: usize,
    idle: usize,
    is_shutting_down: bool,
    threads: Vec<JoinHandle<()>>,
}

impl ThreadPool {
    /// Runs `work` on another thread. After an error, it never runs.
    pub(crate) fn submit(&self, work: PoolTask) -> Result<(), CallError> {
        let mut state = self.shared.state.lock();
        if state.waiting.len() >= MAX_QUEUED_CALLS {
            let message = format!("{MAX_QUEUED_CALLS} calls are already queued: try again later");
            return Err(CallError::new(RAFT_OVERLOADED, message));
        }
        if state.idle <= state.waiting.len() && state.workers < MAX_THREADS {
            // Join the finished threads: a detached thread could outlive the handle.
            for ended in state.threads.extract_if(.., |thread| thread.is_finished()) {
                let _ = ended.join();
            }
            let shared = Arc::clone(&self.shared);
            match threads::spawn("raft-async", move || shared.serve()) {
                Ok(thread) => {
                    state.threads.push(thread);
                    state.workers += 1;
                }
                Err(error) if state.workers == 0 => {
                    return Err(CallError::new(RAFT_SYSTEM, format!("cannot start a thread: {error}")));
                }
                // The existing threads will run the call.
                Err(_) => {}
            }
        }
        state.waiting.push_back(work);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Returns a function that says whether this is being dropped, so that calls can end early.
    pub(crate) fn is_shutting_down(&self) -> impl Fn() -> bool + Send + 'static {
        let shared = Arc::clone(&self.shared);
        move || shared.state.lock().is_shutting_down
    }
}

impl SharedPool {
    fn serve(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(work) = state.waiting.pop_front() {
                drop(state);
                guard((), work);
                state = self.state.lock();
                continue;
            }
            if state.is_shutting_down {
                break;
            }
            state.idle += 1;
            let is_late = self.changed.wait_until(&mut state, Instant::now() + IDLE_TIMEOUT);
            state.idle -= 1;
            if is_late && state.waiting.is_empty() {
                break;
            }
        }
        state.workers -= 1;
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        let threads = {
            let mut state = self.shared.state.lock();
            state.is_shutting_down = true;
            std::mem::take(&mut state.threads)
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
        let thread_pool = ThreadPool::default();
        let done = Arc::new(AtomicUsize::new(0));
        for n in 0..500 {
            let done = Arc::clone(&done);
            let work = move || {
                done.fetch_add(1, Ordering::Relaxed);
                assert!(n % 100 > 0, "a panic ends neither the thread nor the rest");
            };
            thread_pool.submit(Box::new(work)).unwrap();
        }
        assert!(thread_pool.shared.state.lock().workers <= MAX_THREADS);
        drop(thread_pool);
        assert_eq!(done.load(Ordering::Relaxed), 500);
    }

    #[test]
    fn a_thread_may_end_its_own_background() {
        let thread_pool = Arc::new(Mutex::new(Some(ThreadPool::default())));
        let (sender, receiver) = std::sync::mpsc::channel();
        let own = Arc::clone(&thread_pool);
        let work = move || {
            let taken = own.lock().take();
            drop(taken);
            sender.send(()).unwrap();
        };
        thread_pool.lock().as_ref().unwrap().submit(Box::new(work)).unwrap();
        receiver.recv_timeout(Duration::from_secs(30)).unwrap();
    }
}
