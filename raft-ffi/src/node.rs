//! Nodes in this process.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ::raft_node::Config;
use ::raft_node::blocking::queue::Queue;
use ::raft_node::blocking::{Call, Cluster, Failure, FailureCode, Locks, Node, STOP};
use ::raft_node::threads;
use parking_lot::Mutex;
use raft_fork::sync::RwLock;

use crate::background::Background;
use crate::exported::exported;
use crate::handle::{self, Handle, Home};
use crate::hosts::Hosts;
use crate::input::{self, Named, Object};
use crate::log;
use crate::node_config::raft_node_config;
use crate::output::Out;
use crate::problem::{Outcome, Problem};
use crate::status::raft_status::{RAFT_SHUTTING_DOWN, RAFT_TIMEOUT};

/// How long raft_node_stop() lets a start go on. A node that has started can be stopped, and a start cannot.
const GRACE: Duration = Duration::from_secs(1);
/// How often a start tries again while an earlier one has the port or the data directory.
const AGAIN: Duration = Duration::from_millis(50);

/// A node in this process. It is a member of a cluster, with its own threads, port and data directory. Free
/// it with raft_node_free().
#[derive(Debug)]
pub struct raft_node {
    config: Config,
    /// Carries out the calls that return at once.
    background: Background,
    hosts: Hosts,
    home: Home,
    /// Locked while the node is being started or stopped. Has the time at which a start was last given up.
    changing: Mutex<Option<Instant>>,
    /// raft_node_stop() sets this to end a start that is in progress.
    give_up_at: Mutex<Option<Instant>>,
    /// Queues share this, and may outlive the node.
    running: Arc<RwLock<Option<Arc<Node>>>>,
}

impl raft_node {
    fn running(&self) -> Option<Arc<Node>> {
        self.running.read().clone()
    }

    /// Refuses a call that would wait forever: in a forked child, and in a callback of the state machine.
    fn check(&self) -> Outcome {
        self.home.check()?;
        self.hosts.check_outside()
    }

    fn start(&self) -> Outcome {
        self.check()?;
        let mut abandoned = self.changing.lock();
        *self.give_up_at.lock() = None;
        let started = self.start_anew(&mut abandoned);
        if self.give_up_at.lock().is_none() {
            return Ok(started?);
        }
        if let Some(node) = self.running() {
            // raft_node_stop() waits for the end, unless its time is up already.
            let _ = node.stop(Call { timeout: Some(Duration::from_millis(1)), ..Call::default() });
        }
        Err(Problem::new(RAFT_SHUTTING_DOWN, "raft_node_stop() was called during the start"))
    }

    /// Starts the node unless it runs. Tries again while a start that was given up may still read the log.
    fn start_anew(&self, abandoned: &mut Option<Instant>) -> Result<(), Failure> {
        let given_up = || self.give_up_at.lock().is_some_and(|at| at <= Instant::now());
        let call = Call { interrupted: Some(&given_up), ..Call::default() };
        if let Some(node) = self.running() {
            if node.inner().is_running() {
                return Ok(());
            }
            // It has failed, or raft_node_stop() did not wait for its end.
            node.stop(call)?;
            *self.running.write() = None;
        }
        let mut started = self.open(call);
        while let Err(Failure { code: FailureCode::Listen | FailureCode::DataDirectory, .. }) = started
            && abandoned.is_some_and(|at| at.elapsed() < STOP)
            && !given_up()
        {
            std::thread::sleep(AGAIN);
            started = self.open(call);
        }
        if let Err(Failure { code: FailureCode::Interrupted, .. }) = started {
            *abandoned = Some(Instant::now());
        }
        *self.running.write() = Some(Arc::new(started?));
        Ok(())
    }

    fn open(&self, call: Call<'_>) -> Result<Node, Failure> {
        let started = Node::start_with(self.config.clone(), self.hosts.run(), call);
        // The start may go on by itself for a while.
        started.inspect_err(|_| self.hosts.iter().for_each(|host| host.end_run()))
    }

    fn stop(&self, timeout_ms: u32) -> Outcome {
        self.check()?;
        let began = Instant::now();
        let limit = input::call(timeout_ms).timeout.unwrap_or(STOP);
        self.give_up_at.lock().get_or_insert(began + GRACE.min(limit / 2));
        // Another call may be stopping the node, with more patience.
        let Some(changing) = self.changing.try_lock_for(limit) else {
            return Err(Problem::new(RAFT_TIMEOUT, "another call is still starting or stopping the node"));
        };
        if let Some(node) = self.running() {
            let timeout = limit.saturating_sub(began.elapsed()).max(Duration::from_millis(1));
            node.stop(Call { timeout: Some(timeout), ..Call::default() })?;
            *self.running.write() = None;
            drop(changing);
            log::told_within(limit.saturating_sub(began.elapsed()), ());
        }
        Ok(())
    }
}

impl Drop for raft_node {
    fn drop(&mut self) {
        let running = self.running.write().take();
        let was_running = running.is_some();
        if let Some(node) = running {
            if self.check().is_ok() {
                // Calls in the background also hold the node. They end once it stops.
                let _ = node.stop(Call::default());
            } else {
                // A callback frees its own node, which ends only after the callback.
                drop(threads::spawn("raft-stop", move || node.stop(Call::default())));
            }
        }
        // Its calls may still use the state machine.
        drop(std::mem::take(&mut self.background));
        self.hosts.end();
        // raft_node_stop() has waited for the log of a stopped node.
        if was_running {
            log::told(());
        }
    }
}

fn not_running() -> Failure {
    Failure::new(FailureCode::ShuttingDown, "the node was not started, or has been stopped")
}

impl Named for raft_node {
    const NAME: &'static str = "the node";
}

impl Handle for raft_node {
    fn cluster(&self) -> Result<Arc<dyn Cluster>, Problem> {
        self.check()?;
        Ok(self.running().ok_or_else(not_running)?)
    }

    fn background(&self) -> Result<(Arc<dyn Cluster>, &Background), Problem> {
        self.home.check()?;
        Ok((self.running().ok_or_else(not_running)?, &self.background))
    }

    fn locks(&self) -> Result<Arc<dyn Locks>, Problem> {
        self.check()?;
        Ok(self.running().ok_or_else(not_running)?)
    }

    fn queue(&self) -> Result<Queue, Problem> {
        self.home.check()?;
        let running = Arc::clone(&self.running);
        Ok(Queue::of_node(move || running.read().clone().ok_or_else(not_running))?)
    }

    fn name(&self) -> &'static str {
        Self::NAME
    }
}

exported!(
    /// Creates a node from a copy of a configuration. It does nothing until raft_node_start() is called. If
    /// the configuration has state machines of your own, the node takes them.
    ///
    /// `*node` receives the node, or NULL on failure. Returns RAFT_CONFIG if the configuration cannot work,
    /// or if another node has taken its state machine.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `node` is NULL or may be written to.
    fn raft_node_open(config: *const raft_node_config, node: Out<*mut raft_node>) -> Outcome {
        node.require(raft_node::NAME)?;
        // SAFETY: guaranteed by the caller.
        let (config, hosts) = unsafe { input::borrow(config, raft_node_config::NAME) }?.checked()?;
        node.give(raft_node {
            config,
            background: Background::default(),
            hosts,
            home: Home::here(),
            changing: Mutex::default(),
            give_up_at: Mutex::default(),
            running: Arc::default(),
        });
        Ok(())
    }

    /// Opens the data directory, listens on the port, and runs the node on its own threads. Returns as soon
    /// as the node runs. It may have no leader yet; later calls wait for one.
    ///
    /// Returns RAFT_LISTEN, RAFT_DATA_DIRECTORY, RAFT_DAMAGED or RAFT_SYSTEM if the node cannot start;
    /// nothing is left running then. Returns RAFT_SHUTTING_DOWN if another thread stops it meanwhile.
    /// raft_node_stop() waits up to a second for the start. A longer log is read to its end in the
    /// background, which keeps the port and the data directory. The next start waits up to 10 seconds for it.
    ///
    /// Does nothing if the node already runs. A node that was stopped or has failed may be started again. If
    /// it has not ended yet, this waits for that, and returns RAFT_TIMEOUT after 10 seconds.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed.
    fn raft_node_start(node: Object<raft_node>) -> Outcome {
        log::told(node.get()?.start())
    }

    /// Stops the node, and returns once its threads have ended and its port is free. If the node leads, it
    /// transfers leadership first. Calls in progress in other threads, including raft_node_start(), return
    /// RAFT_SHUTTING_DOWN or RAFT_OUTCOME_UNKNOWN. Does nothing if the node does not run.
    ///
    /// `timeout_ms`: the longest time that this may take; 0 for 10 seconds. Returns RAFT_TIMEOUT if it takes
    /// longer, for example because the disk or the state machine hangs. The node still stops, and another
    /// call can wait for it.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed.
    fn raft_node_stop(node: Object<raft_node>, timeout_ms: u32) -> Outcome {
        node.get()?.stop(timeout_ms)
    }
);

/// Stops the node if it runs, like raft_node_stop(), and frees it. Returns after the last callback of
/// raft_node_propose_async(), raft_node_query_async() and the node's own state machine, however long that
/// takes. Does nothing with NULL. In a forked child, the parent's node keeps running.
///
/// Threads: any, once no other thread uses the node.
///
/// # Safety
/// `node` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_node_free(node: *mut raft_node) {
    // SAFETY: guaranteed by the caller.
    unsafe { handle::close(node, |node| node.home) }
}
