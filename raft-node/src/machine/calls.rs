//! Notices a call of the user's state machine that does not come back: its code may wait for itself.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use raft_core::types::LogIndex;
use raft_fork::sync::Mutex;

use super::running::Running;
use crate::system::threads::JobThread;

/// How often to look at the call under way.
const LOOK: Duration = Duration::from_millis(250);

/// A call that was seen so often may hang: it has taken more than a second. The clock would not do, because
/// the whole process may have stood still.
const PATIENCE: u32 = 5;

/// What the user's code works on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    Commands(LogIndex, LogIndex),
    Question,
    Snapshot,
    Restore,
    Version(u32),
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Commands(first, last) if first == last => write!(f, "command {first} of the log"),
            Work::Commands(first, last) => write!(f, "the commands {first} to {last} of the log"),
            Work::Question => f.write_str("a question"),
            Work::Snapshot => f.write_str("a snapshot of its state"),
            Work::Restore => f.write_str("a snapshot that replaces its state"),
            Work::Version(version) => write!(f, "the switch to version {version}"),
        }
    }
}

/// The call of the user's code that is under way. There is one at a time.
#[derive(Debug, Default)]
pub(crate) struct Calls(Mutex<Option<Call>>);

#[derive(Debug)]
struct Call {
    work: Work,
    begun: Instant,
    /// How often the lookout has seen it.
    seen: u32,
}

/// A call under way, until it is dropped.
pub(super) struct UnderWay<'a>(&'a Calls);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

impl Calls {
    pub(super) fn begin(&self, work: Work) -> UnderWay<'_> {
        *self.0.lock() = Some(Call { work, begun: Instant::now(), seen: 0 });
        UnderWay(self)
    }

    /// Returns what the user's code works on, and for how long it has.
    pub(crate) fn under_way(&self) -> Option<(Work, Duration)> {
        self.0.lock().as_ref().map(|call| (call.work, call.begun.elapsed()))
    }

    /// Returns the call under way if it may hang.
    pub(crate) fn hung(&self) -> Option<(Work, Duration)> {
        let call = self.0.lock();
        call.as_ref().filter(|call| call.seen >= PATIENCE).map(|call| (call.work, call.begun.elapsed()))
    }

    fn look(&self) {
        if let Some(call) = &mut *self.0.lock() {
            call.seen += 1;
        }
    }
}

/// A thread that logs calls that hang. Dropping it ends the thread.
pub(super) type Lookout = JobThread<()>;

/// Starts the lookout. It calls `changed` when a call begins to hang, and when it has ended.
pub(super) fn look_out(running: Arc<Running>, changed: impl Fn() + Send + 'static) -> io::Result<Lookout> {
    // It gets no jobs: it only notices when its queue ends.
    JobThread::spawn("raft-lookout", move |ended| {
        let mut hung: Option<(Work, Duration)> = None;
        while let Err(RecvTimeoutError::Timeout) = ended.recv_timeout(LOOK) {
            running.calls.look();
            let now = running.calls.hung();
            match (hung, now) {
                (None, Some((work, took))) => {
                    tracing::warn!("this node's {}. {ADVICE}", describe(&running.name, work, took));
                }
                (Some((_, took)), None) => {
                    let name = &running.name;
                    let took = took.as_millis();
                    tracing::warn!("the state machine {name} answers again, after more than {took} ms");
                }
                _ => {}
            }
            if hung.is_some() != now.is_some() {
                changed();
            }
            hung = now;
        }
    })
}

/// Says for how long the user's code has worked. This follows "this node's".
pub(crate) fn describe(name: &str, work: Work, took: Duration) -> String {
    let took = took.as_millis();
    format!("state machine {name} has not answered for {took} ms: it works on {work}")
}

/// Advice for a state machine that hangs.
pub(crate) const ADVICE: &str = "\
    Until it answers, this node applies no commands. No acknowledged write is lost, and the node continues \
    by itself. If the state machine does not answer, its code waits for something: a lock, another service, \
    or this node. Correct it, and start the program again";
