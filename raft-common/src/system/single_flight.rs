//! Lets concurrent callers share the result of one task.

use raft_fork::sync::Mutex;
use tokio::sync::watch;

/// The latest task of some kind, or its result. Unlike an async mutex, a suspended caller blocks nobody.
#[derive(Debug)]
pub struct SingleFlight<T>(Mutex<Option<watch::Receiver<Option<T>>>>);

/// Passes the result of a task to those who wait for it.
pub struct Publisher<T>(watch::Sender<Option<T>>);

impl<T> Publisher<T> {
    /// Gives the result to all who wait.
    pub fn publish(self, result: T) {
        self.0.send_replace(Some(result));
    }
}

impl<T> Default for SingleFlight<T> {
    fn default() -> SingleFlight<T> {
        SingleFlight(Mutex::new(None))
    }
}

impl<T: Clone> SingleFlight<T> {
    /// Returns the latest result if it is still valid. Otherwise waits for the running task, or for a new one
    /// that `spawn` starts. Returns `None` if the task ends without a result.
    pub async fn get(
        &self,
        is_valid: impl FnOnce(&T) -> bool,
        spawn: impl FnOnce(Publisher<T>),
    ) -> Option<T> {
        let (mut task, publisher) = {
            let mut latest = self.0.lock();
            let mut running = None;
            if let Some(task) = &*latest {
                let has_ended = task.has_changed().is_err();
                match &*task.borrow() {
                    Some(result) if is_valid(result) => return Some(result.clone()),
                    None if !has_ended => running = Some(task.clone()),
                    _ => {}
                }
            }
            match running {
                Some(task) => (task, None),
                None => {
                    let (publisher, task) = watch::channel(None);
                    (latest.insert(task).clone(), Some(Publisher(publisher)))
                }
            }
        };
        if let Some(publisher) = publisher {
            spawn(publisher);
        }
        task.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Whether a task is running, or the latest result is valid.
    pub fn is_running_or(&self, is_valid: impl FnOnce(&T) -> bool) -> bool {
        let is_running = |task: &watch::Receiver<_>| task.has_changed().is_ok();
        self.0.lock().as_ref().is_some_and(|task| task.borrow().as_ref().map_or(is_running(task), is_valid))
    }

    /// Whether there is a result, and it has this property.
    pub fn has_result(&self, property: impl FnOnce(&T) -> bool) -> bool {
        self.0.lock().as_ref().is_some_and(|task| task.borrow().as_ref().is_some_and(property))
    }

    /// Forgets the latest result if it has this property.
    pub fn forget_if(&self, property: impl FnOnce(&T) -> bool) {
        self.0.lock().take_if(|task| task.borrow().as_ref().is_some_and(property));
    }
}
