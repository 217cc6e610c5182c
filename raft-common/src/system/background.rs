//! The runtime that owns the work which the calls of a client or node share. A caller may suspend its future,
//! or block or end its own runtime, so nothing that another call or a lease needs may run there.

use std::future::poll_fn;
use std::io;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use raft_fork::sync::Mutex;
use raft_fork::{ForkGuard, Process};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;
use tokio::task;
use tokio::time::timeout;

use super::threads;

/// The thread ends after one or two such periods without work. A busy client's discovery is more frequent.
const IDLE_PERIOD: Duration = Duration::from_millis(2500);

/// A runtime whose thread exists only while it has work. Dropping it cancels its tasks.
#[derive(Debug, Default)]
pub struct BackgroundRuntime(Spawner);

/// Starts tasks on a [`BackgroundRuntime`], without keeping it from being dropped.
#[derive(Clone, Debug, Default)]
pub struct Spawner(Arc<Mutex<State>>);

#[derive(Debug, Default)]
enum State {
    #[default]
    Idle,
    Running(Running),
    Dropped,
}

#[derive(Debug)]
struct Running {
    runtime: ActiveRuntime,
    /// Whether it was used in the current [`IDLE_PERIOD`].
    was_used: bool,
    /// Dropping it ends the thread.
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
    process: Process,
}

/// Keeps the thread of a [`BackgroundRuntime`] running.
#[derive(Clone, Debug)]
pub struct ActiveRuntime(Arc<Handle>);

/// A runtime that async code may drop, as it does if the thread cannot start.
struct OwnedRuntime(Option<Runtime>);

impl OwnedRuntime {
    fn get(&self) -> &Runtime {
        self.0.as_ref().expect("it is there until it is dropped")
    }
}

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Spawner {
    /// Starts the thread unless it is running.
    ///
    /// # Errors
    /// When the operating system has no thread or descriptor left.
    pub fn activate(&self) -> io::Result<ActiveRuntime> {
        #[cfg(any(test, feature = "testing"))]
        if super::test_clock::is_in_use() {
            return Ok(ActiveRuntime(Arc::new(Handle::current())));
        }
        let mut state = self.0.lock();
        match &mut *state {
            State::Dropped => Err(io::Error::other("the client or node was dropped")),
            State::Running(running) if running.process.is_here() => {
                running.was_used = true;
                Ok(running.runtime.clone())
            }
            State::Idle | State::Running(_) => {
                let running = self.start()?;
                let runtime = running.runtime.clone();
                // In a forked child, the old state belongs to the parent.
                std::mem::forget(std::mem::replace(&mut *state, State::Running(running)));
                Ok(runtime)
            }
        }
    }

    /// As [`Spawner::activate`], but falls back to the caller's runtime, so that calls still work.
    pub fn activate_or_current(&self) -> ActiveRuntime {
        self.activate().unwrap_or_else(|_| ActiveRuntime(Arc::new(Handle::current())))
    }

    /// Runs a task on the runtime of [`Spawner::activate_or_current`].
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.activate_or_current().spawn(work);
    }

    fn start(&self) -> io::Result<Running> {
        let opening = ForkGuard::begin();
        let runtime = OwnedRuntime(Some(Builder::new_current_thread().enable_all().build()?));
        drop(opening);
        let active = ActiveRuntime(Arc::new(runtime.get().handle().clone()));
        let (stop, mut stopped) = oneshot::channel::<()>();
        let spawner = self.clone();
        let thread = threads::spawn("raft-background", move || {
            runtime.get().block_on(async {
                while timeout(IDLE_PERIOD, &mut stopped).await.is_err() {
                    spawner.stop_if_idle();
                }
            });
        })?;
        Ok(Running { runtime: active, was_used: true, stop, thread, process: Process::here() })
    }

    fn stop_if_idle(&self) {
        let mut state = self.0.lock();
        let State::Running(running) = &mut *state else { return };
        let is_in_use = Arc::strong_count(&running.runtime.0) > 1;
        let was_used = running.was_used;
        running.was_used = is_in_use;
        if !was_used && !is_in_use {
            *state = State::Idle;
        }
    }
}

impl ActiveRuntime {
    /// Runs a task, which keeps the thread running.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> task::JoinHandle<T> {
        let active = self.clone();
        let work = Box::pin(work);
        self.0.spawn(async move {
            let _active = active;
            work.await
        })
    }

    /// Lets the caller poll `work`, but its sockets, timers and tasks belong to this runtime.
    pub async fn enter<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let _inside = self.0.enter();
            work.as_mut().poll(context)
        })
        .await
    }
}

impl Deref for BackgroundRuntime {
    type Target = Spawner;

    fn deref(&self) -> &Spawner {
        &self.0
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        let state = std::mem::replace(&mut *self.0.0.lock(), State::Dropped);
        let State::Running(running) = state else { return };
        if !running.process.is_here() {
            return std::mem::forget(running);
        }
        drop(running.stop);
        // One of its own tasks may have been the last user.
        if running.thread.thread().id() != thread::current().id() {
            // Ignore a panic, which was reported.
            let _ = running.thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn the_thread_stops_only_without_work_and_starts_again() {
        let background = BackgroundRuntime::default();
        let thread_id = async || background.activate().unwrap().spawn(async { thread::current().id() }).await;
        let wait_two_periods = || (0..3).for_each(|_| background.stop_if_idle());
        let first = thread_id().await.unwrap();
        let task = background.activate().unwrap().spawn(pending::<()>());
        wait_two_periods();
        assert_eq!(thread_id().await.unwrap(), first);
        task.abort();
        task.await.unwrap_err();
        wait_two_periods();
        assert_ne!(thread_id().await.unwrap(), first);
    }

    #[tokio::test]
    async fn dropping_it_cancels_its_tasks_and_works_in_one_of_them() {
        for is_inside in [false, true] {
            let background = BackgroundRuntime::default();
            let runtime = background.activate().unwrap();
            let task = runtime.spawn(pending::<()>());
            if is_inside {
                runtime.spawn(async move { drop(background) }).await.unwrap();
            } else {
                drop(background);
            }
            assert!(task.await.unwrap_err().is_cancelled());
        }
    }
}
