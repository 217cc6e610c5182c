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
const PATIENCE: usize = 5;

/// An object is slow if a command takes so long, and remains so for a while.
const SLOW: Duration = Duration::from_millis(50);
const REMAINS_SLOW: Duration = Duration::from_secs(2);

/// What the user's code works on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// Commands of other parts may lie between the first and the last.
    Commands {
        first: LogIndex,
        last: LogIndex,
        count: usize,
    },
    Question,
    Snapshot,
    Restore,
    Version(u32),
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Work::Commands { first, count: 1, .. } => write!(f, "command {first} of the log"),
            Work::Commands { first, last, .. } => write!(f, "the commands {first} to {last} of the log"),
            Work::Question => f.write_str("a question"),
            Work::Snapshot => f.write_str("a snapshot of its state"),
            Work::Restore => f.write_str("a snapshot that replaces its state"),
            Work::Version(version) => write!(f, "the switch to version {version}"),
        }
    }
}

/// The calls of an object's code. There is one at a time.
#[derive(Debug)]
pub(crate) struct Calls {
    has_thread: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    under_way: Option<Call>,
    /// When slow commands ended last.
    was_slow: Option<Instant>,
}

#[derive(Debug)]
struct Call {
    work: Work,
    begun: Instant,
    /// How often the lookout may still see it before it counts as hanging.
    looks_left: usize,
}

impl Call {
    fn is_slow(&self) -> bool {
        matches!(self.work, Work::Commands { count, .. } if self.begun.elapsed() > SLOW * count as u32)
    }
}

/// A call under way, until it is dropped.
pub(super) struct UnderWay<'a>(&'a Calls);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if state.under_way.take().is_some_and(|call| call.is_slow()) {
            state.was_slow = Some(Instant::now());
        }
    }
}

impl Calls {
    pub(super) fn new(has_thread: bool) -> Calls {
        Calls { has_thread, state: Mutex::default() }
    }

    /// Each further command of a batch may take until the next look, or a busy object would seem to hang. But
    /// without a thread of its own, the whole node waits, and has to say so.
    pub(super) fn begin(&self, work: Work) -> UnderWay<'_> {
        let looks_left = match work {
            Work::Commands { count, .. } if self.has_thread => PATIENCE + count - 1,
            _ => PATIENCE,
        };
        self.state.lock().under_way = Some(Call { work, begun: Instant::now(), looks_left });
        UnderWay(self)
    }

    /// Returns what the user's code works on, and for how long it has.
    pub(crate) fn under_way(&self) -> Option<(Work, Duration)> {
        self.state.lock().under_way.as_ref().map(|call| (call.work, call.begun.elapsed()))
    }

    /// Returns the call under way if it may hang.
    pub(crate) fn hung(&self) -> Option<(Work, Duration)> {
        let state = self.state.lock();
        let call = state.under_way.as_ref().filter(|call| call.looks_left == 0)?;
        Some((call.work, call.begun.elapsed()))
    }

    /// Whether the object's callers wait for its code, and nobody else does.
    pub(crate) fn is_slow(&self) -> bool {
        let state = self.state.lock();
        let is_slow = state.under_way.as_ref().is_some_and(|call| call.looks_left == 0 || call.is_slow());
        self.has_thread && (is_slow || state.was_slow.is_some_and(|then| then.elapsed() < REMAINS_SLOW))
    }

    fn look(&self) {
        if let Some(call) = &mut self.state.lock().under_way {
            call.looks_left = call.looks_left.saturating_sub(1);
        }
    }
}

/// A thread that logs calls that hang. Dropping it ends the thread.
pub(super) type Lookout = JobThread<()>;

/// Starts the lookout. It calls `changed` when a call begins to hang, and when it has ended.
pub(super) fn look_out(
    objects: Vec<Arc<Running>>,
    changed: impl Fn() + Send + 'static,
) -> io::Result<Lookout> {
    // It gets no jobs: it only notices when its queue ends.
    JobThread::spawn("raft-lookout", move |ended| {
        let mut hung = vec![None; objects.len()];
        while let Err(RecvTimeoutError::Timeout) = ended.recv_timeout(LOOK) {
            for (object, hung) in objects.iter().zip(&mut hung) {
                if look_at(object, hung) {
                    changed();
                }
            }
        }
    })
}

/// Updates the object's call that is known to hang. Returns whether one has begun to hang, or has ended.
fn look_at(object: &Running, hung: &mut Option<(Work, Duration)>) -> bool {
    object.calls.look();
    let name = object.name();
    let now = object.calls.hung();
    match (std::mem::replace(hung, now), now) {
        (None, Some((work, took))) => tracing::warn!("this node's {}. {ADVICE}", describe(name, work, took)),
        (Some((_, took)), None) => {
            let took = took.as_millis();
            tracing::warn!("the state machine {name} answers again, after more than {took} ms");
        }
        _ => return false,
    }
    true
}

/// Says for how long the user's code has worked. This follows "this node's".
pub(crate) fn describe(name: &str, work: Work, took: Duration) -> String {
    let took = took.as_millis();
    format!("state machine {name} has not answered for {took} ms: it works on {work}")
}

/// Advice for a state machine that hangs.
pub(crate) const ADVICE: &str = "\
    Until it answers, its commands and queries wait. No acknowledged write is lost, and the node continues \
    by itself. If the state machine does not answer, its code waits for something: a lock, another service, \
    or this node. Correct it, and start the program again";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_time_for_each_of_its_commands() {
        let looks_until_hung = |has_thread, count| {
            let calls = Calls::new(has_thread);
            let _call = calls.begin(Work::Commands { first: LogIndex(1), last: LogIndex(64), count });
            std::iter::repeat_with(|| calls.look()).take_while(|()| calls.hung().is_none()).count() + 1
        };
        assert_eq!(looks_until_hung(true, 1), 5);
        assert!(LOOK * looks_until_hung(true, 64) as u32 > Duration::from_millis(200) * 64 + LOOK);
        assert_eq!(looks_until_hung(false, 64), 5);
    }
}
