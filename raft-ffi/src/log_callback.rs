//! Passes log lines to a callback of the host program.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ffi::{CString, c_char, c_void};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicI32, AtomicPtr, Ordering};
use std::time::{Duration, Instant};

use raft_common::system::threads;
use raft_fork::Process;
use raft_fork::sync::{Condvar, Mutex, MutexGuard};
use raft_node::log_line;
use tracing::dispatcher::get_default;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, Subscriber, set_global_default};
use tracing::{Event, Level, Metadata};

use crate::error::{CallError, c_text, guard, status_of};
use crate::status::raft_status;
use crate::status::raft_status::{RAFT_CONFLICT, RAFT_TIMEOUT};

/// The severity of a log line.
#[repr(i32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum raft_log_level {
    /// A failure.
    RAFT_LOG_ERROR = 1,
    /// A condition that needs attention.
    RAFT_LOG_WARN = 2,
    /// Normal events of a node: it starts, leads, follows or stops.
    RAFT_LOG_INFO = 3,
    /// Details for debugging.
    RAFT_LOG_DEBUG = 4,
    /// Everything.
    RAFT_LOG_TRACE = 5,
}

use raft_log_level::{RAFT_LOG_DEBUG, RAFT_LOG_ERROR, RAFT_LOG_INFO, RAFT_LOG_TRACE, RAFT_LOG_WARN};

/// Receives one log line: its level, its target (the module that logs it), and the message. If a node logs
/// the line, the message ends with ` node=` and its id. Both strings are in UTF-8 and are valid only during
/// the call. A dedicated thread calls the callback, one line at a time, so a slow callback does not delay a
/// node. If more than 10,000 lines are queued, further ones are dropped, and a line reports how many. The
/// callback may call this library; lines that such a call logs are dropped. It must not throw an exception or
/// leave by longjmp().
pub type raft_log_callback = Option<
    unsafe extern "C" fn(
        level: raft_log_level,
        target: *const c_char,
        message: *const c_char,
        user_data: *mut c_void,
    ),
>;

type Callback = unsafe extern "C" fn(raft_log_level, *const c_char, *const c_char, *mut c_void);

/// The callback, or NULL, and its user data. They are changed while [`LogDispatcher`] is locked. A forked
/// child reads them without, because it may have inherited the lock from a thread that it lacks.
static CALLBACK: AtomicPtr<()> = AtomicPtr::new(null_mut());
static USER_DATA: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
/// The least important level that is passed to the callback; 0 for none.
static MAX_LEVEL: AtomicI32 = AtomicI32::new(0);
/// The lines of this process. A forked child leaves those of its parent alone, and makes its own.
static DISPATCHER: AtomicPtr<LogDispatcher> = AtomicPtr::new(null_mut());

/// The maximum number of queued lines.
const MAX_QUEUED_LINES: usize = 10_000;
/// How long [`raft_set_log_callback`] waits for the previous callback to return.
const RUNNING_CALLBACK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call waits until its log lines are delivered.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    static IN_CALLBACK: Cell<bool> = const { Cell::new(false) };
}

/// The queued lines, and the thread that delivers them. So a slow callback delays no node, and may call this
/// library.
struct LogDispatcher {
    owner: Process,
    queue: Mutex<LogQueue>,
    changed: Condvar,
}

#[derive(Default)]
struct LogQueue {
    waiting: VecDeque<(raft_log_level, CString, CString)>,
    /// The number of lines that were dropped because the queue was full.
    dropped: usize,
    has_thread: bool,
    is_calling: bool,
}

impl LogDispatcher {
    fn here() -> &'static LogDispatcher {
        loop {
            let lines = DISPATCHER.load(Ordering::SeqCst);
            // SAFETY: it is NULL, or was made below, and is never freed.
            if let Some(lines) = unsafe { lines.as_ref() }.filter(|lines| lines.owner.is_here()) {
                return lines;
            }
            let new =
                LogDispatcher { owner: Process::here(), queue: Mutex::default(), changed: Condvar::new() };
            let new = Box::into_raw(Box::new(new));
            if DISPATCHER.compare_exchange(lines, new, Ordering::SeqCst, Ordering::SeqCst).is_err() {
                // SAFETY: another thread was quicker, and nobody has seen this one.
                drop(unsafe { Box::from_raw(new) });
            }
        }
    }

    fn add(&'static self, line: (raft_log_level, CString, CString)) {
        let mut queue = self.queue.lock();
        if !queue.has_thread {
            // Without a thread, the next line retries.
            queue.has_thread = threads::spawn("raft-log", || self.dispatch()).is_ok();
        }
        if queue.waiting.len() < MAX_QUEUED_LINES {
            queue.waiting.push_back(line);
            self.changed.notify_all();
        } else {
            queue.dropped += 1;
        }
    }

    fn dispatch(&self) {
        let mut queue = self.queue.lock();
        loop {
            let callback = CALLBACK.load(Ordering::SeqCst);
            let user_data = USER_DATA.load(Ordering::SeqCst);
            if callback.is_null() {
                *queue = LogQueue::default();
                return;
            }
            let Some((level, target, message)) = queue.next() else {
                self.changed.wait(&mut queue);
                continue;
            };
            queue.is_calling = true;
            drop(queue);
            // SAFETY: `raft_set_log_callback` stored it from a `Callback`.
            let callback: Callback = unsafe { std::mem::transmute(callback) };
            IN_CALLBACK.set(true);
            // SAFETY: the host has promised that any thread may call it until it is replaced, and replacing
            // it waits for the end of this call. Both strings live until then.
            unsafe { callback(level, target.as_ptr(), message.as_ptr(), user_data) };
            IN_CALLBACK.set(false);
            queue = self.queue.lock();
            queue.is_calling = false;
            self.changed.notify_all();
        }
    }

    /// Waits until the callback has all lines, or until the limit.
    fn finish(&self, limit: Duration) {
        let is_behind = |queue: &LogQueue| queue.is_calling || queue.has_thread && !queue.waiting.is_empty();
        drop(self.wait_while(limit, is_behind));
    }

    /// Waits for a change. Returns `None` if that takes too long.
    fn wait_while(
        &self,
        limit: Duration,
        holds: impl Fn(&LogQueue) -> bool,
    ) -> Option<MutexGuard<'_, LogQueue>> {
        let end = Instant::now() + limit;
        let mut queue = self.queue.lock();
        while holds(&queue) {
            if self.changed.wait_until(&mut queue, end) {
                return None;
            }
        }
        Some(queue)
    }
}

impl LogQueue {
    fn next(&mut self) -> Option<(raft_log_level, CString, CString)> {
        if self.waiting.is_empty() && self.dropped > 0 {
            let message = format!("{} log lines were dropped: the log callback was too slow", self.dropped);
            self.dropped = 0;
            return Some((RAFT_LOG_WARN, c"raft".to_owned(), c_text(&message)));
        }
        self.waiting.pop_front()
    }
}

/// Waits until the queued lines are delivered, because the program may exit next.
pub(crate) fn flush_log() {
    flush_within(FLUSH_TIMEOUT);
}

/// As [`flush_log`], but waits no longer than this.
pub(crate) fn flush_within(limit: Duration) {
    if !CALLBACK.load(Ordering::SeqCst).is_null() && !IN_CALLBACK.get() {
        LogDispatcher::here().finish(limit.min(FLUSH_TIMEOUT));
    }
}

/// Sets the callback that receives every log line of this process's nodes and clients, up to `max_level` (a
/// raft_log_level). It replaces the previous callback. With NULL, nothing is logged. When this function
/// returns, the previous callback is not running and will not be called again.
///
/// Returns RAFT_CONFLICT if it is called from within a callback, and RAFT_TIMEOUT if a running callback does
/// not return within 5 seconds.
///
/// Threads: any, at any time, but not from within a callback.
///
/// # Safety
/// `callback` is NULL, or may be called from any thread with `user_data` until it is replaced.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_set_log_callback(
    callback: raft_log_callback,
    user_data: *mut c_void,
    max_level: i32,
) -> raft_status {
    status_of(|| {
        if callback.is_some() && !(RAFT_LOG_ERROR as i32..=RAFT_LOG_TRACE as i32).contains(&max_level) {
            let message = format!("{max_level} is not a raft_log_level: it is from 1 (error) to 5 (trace)");
            return Err(CallError::bad_request(message));
        }
        if IN_CALLBACK.get() {
            let message = "a log callback cannot be replaced from within one: it would wait for itself";
            return Err(CallError::new(RAFT_CONFLICT, message));
        }
        if callback.is_some() {
            subscribe()?;
        }
        let late = || CallError::new(RAFT_TIMEOUT, "the previous log callback does not return");
        // No call begins while the queue is locked.
        let lines = LogDispatcher::here();
        lines.finish(FLUSH_TIMEOUT);
        let mut queue =
            lines.wait_while(RUNNING_CALLBACK_TIMEOUT, |queue| queue.is_calling).ok_or_else(late)?;
        queue.waiting.clear();
        // A child that is forked between these steps has no callback, and never one with another's data.
        CALLBACK.store(null_mut(), Ordering::SeqCst);
        USER_DATA.store(user_data, Ordering::SeqCst);
        CALLBACK.store(callback.map_or(null_mut(), |callback| callback as *mut ()), Ordering::SeqCst);
        MAX_LEVEL.store(if callback.is_some() { max_level } else { 0 }, Ordering::SeqCst);
        // Without a callback, the thread ends.
        lines.changed.notify_all();
        Ok(())
    })
}

fn subscribe() -> Result<(), CallError> {
    let is_ours = || get_default(|subscriber| subscriber.is::<CallbackSubscriber>());
    // Two threads may try at the same time.
    if is_ours() || set_global_default(CallbackSubscriber).is_ok() || is_ours() {
        return Ok(());
    }
    Err(CallError::new(RAFT_CONFLICT, "another part of this process has already installed a log subscriber"))
}

struct CallbackSubscriber;

impl Subscriber for CallbackSubscriber {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        // The program may change the level at any time.
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        level(*metadata.level()) as i32 <= MAX_LEVEL.load(Ordering::Relaxed)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        guard((), || enqueue_event(event));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

fn level(level: Level) -> raft_log_level {
    match level {
        Level::ERROR => RAFT_LOG_ERROR,
        Level::WARN => RAFT_LOG_WARN,
        Level::INFO => RAFT_LOG_INFO,
        Level::DEBUG => RAFT_LOG_DEBUG,
        Level::TRACE => RAFT_LOG_TRACE,
    }
}

fn enqueue_event(event: &Event<'_>) {
    // Without this, a callback that calls the library would recurse forever.
    if IN_CALLBACK.get() {
        return;
    }
    let target = c_text(event.metadata().target());
    let message = c_text(&log_line(event, true));
    LogDispatcher::here().add((level(*event.metadata().level()), target, message));
}
