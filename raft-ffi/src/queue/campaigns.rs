//! The locks and elections of a queue.

use std::future::pending;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use raft_common::leases::REVOKE_TIMEOUT;
use raft_common::lock::check_name;
use raft_node::blocking::{Failure, FailureCode, Lock, LockOptions, Value};
use tokio::sync::oneshot;

use super::{Output, Queue};

/// How long dropping a queue waits for its contenders to leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct CampaignHandle {
    tag: usize,
    /// Dropping it ends the wait. Sending also releases the lock.
    cancel: Option<oneshot::Sender<()>>,
    /// Disconnects when the task ends.
    task: mpsc::Receiver<()>,
}

impl Queue {
    /// Waits for a lock. One event delivers it, and the last one reports why the wait or the lock has ended.
    pub(crate) fn campaign(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        tag: usize,
    ) -> Result<(), Failure> {
        check_name(name)?;
        let target = (self.target)()?;
        let reporter = self.events.admit(tag, name.len() + value.len())?;
        let name = name.to_owned();
        let (cancel, mut cancelled) = oneshot::channel();
        let (running, task) = mpsc::channel();
        let mut campaigns = self.campaigns.lock();
        campaigns.retain(|campaign| campaign.task.try_recv() == Err(mpsc::TryRecvError::Empty));
        campaigns.push(CampaignHandle { tag, cancel: Some(cancel), task });
        self.worker.runtime.spawn(async move {
            let end_of_wait = async {
                tokio::select! {
                    _ = &mut cancelled => {}
                    _ = target.waiter.unless_stopped::<()>(pending()) => {}
                }
            };
            let end = match target.store.campaign_until(&name, value, options, end_of_wait).await {
                Ok(lock) => {
                    let (lock, lease) = Lock::monitored(lock);
                    reporter.report_now(Ok(Output::Acquired(lock)));
                    tokio::select! {
                        loss = lease.lost() => loss,
                        request = cancelled => match request {
                            Ok(()) => match lease.release_within(REVOKE_TIMEOUT).await {
                                Ok(()) => Failure::new(FailureCode::Interrupted, "the lock was released"),
                                Err(failure) => failure,
                            },
                            // The program may be using the lock.
                            Err(_) => Failure::new(FailureCode::Interrupted, "the queue was dropped"),
                        },
                    }
                }
                Err(failure) => failure,
            };
            reporter.finish(Err(end));
            drop(running);
        });
        Ok(())
    }

    /// Ends the watches and campaigns that have this tag, and releases their locks.
    pub(crate) fn cancel(&self, tag: usize) {
        self.unwatch(tag);
        let mut campaigns = self.campaigns.lock();
        for cancel in campaigns.iter_mut().filter(|it| it.tag == tag).filter_map(|it| it.cancel.take()) {
            // It may have ended already.
            let _ = cancel.send(());
        }
    }
}

impl Drop for Queue {
    /// The program may be about to exit, and its contenders would then block others for their TTL.
    fn drop(&mut self) {
        let tasks: Vec<_> = self.campaigns.lock().drain(..).map(|campaign| campaign.task).collect();
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        for task in tasks {
            let _ = task.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        // Unread events may hold locks, whose release would not wait on the queue's thread.
        (0..self.events.unread()).for_each(|_| drop(self.events.take()));
    }
}
