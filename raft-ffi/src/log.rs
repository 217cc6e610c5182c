//! Passes log lines to a callback of the host program.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ffi::{CString, c_char, c_void};
use std::fmt::{Debug, Write as _};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicI32, AtomicPtr, Ordering};
use std::time::{Duration, Instant};

use raft_fork::Process;
use raft_fork::sync::{Condvar, Mutex, MutexGuard};
use raft_node::threads;
use tracing::dispatcher::get_default;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, Subscriber, set_global_default};
use tracing::{Event, Level, Metadata};

use crate::problem::{Problem, guard, status_of};
use crate::status::raft_status;
use crate::status::raft_status::{RAFT_BAD_REQUEST, RAFT_CONFLICT, RAFT_TIMEOUT};

/// The severity of a log line.
#[repr(i32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum raft_log_level {
    /// Something does not work.
    RAFT_LOG_ERROR = 1,
    /// Something needs looking at.
    RAFT_LOG_WARN = 2,
    /// Normal events of a node: it starts, leads, follows or stops.
    RAFT_LOG_INFO = 3,
    /// Details that help to find a fault.
    RAFT_LOG_DEBUG = 4,
    /// Everything.
    RAFT_LOG_TRACE = 5,
}

use raft_log_level::{RAFT_LOG_DEBUG, RAFT_LOG_ERROR, RAFT_LOG_INFO, RAFT_LOG_TRACE, RAFT_LOG_WARN};

/// Receives one log line: its level, the part of the library that it comes from, and the message. If a node
/// logs the line, the message ends with ` node=` and its id. Both texts are in UTF-8 and are valid only
/// during the call. A thread of the library's own calls the callback, with one line after the other, so a
/// slow one delays no node. If more than 10,000 lines wait for it, some are left out, and a line says how
/// many. The callback may call this library; what that logs is not passed on. It must not throw an exception
/// or leave by longjmp().
pub type raft_log_callback = Option<
    unsafe extern "C" fn(
        level: raft_log_level,
        target: *const c_char,
        message: *const c_char,
        user_data: *mut c_void,
    ),
>;

type Callback = unsafe extern "C" fn(raft_log_level, *const c_char, *const c_char, *mut c_void);

/// The callback, or NULL, and what it gets. They are changed while [`Lines`] is locked. A forked child reads
/// them without, because it may have inherited the lock from a thread that it lacks.
static CALLBACK: AtomicPtr<()> = AtomicPtr::new(null_mut());
static USER_DATA: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
/// The least important level that is passed to the callback; 0 for none.
static MOST: AtomicI32 = AtomicI32::new(0);
/// The lines of this process. A forked child leaves those of its parent alone, and makes its own.
static LINES: AtomicPtr<Lines> = AtomicPtr::new(null_mut());

/// The most lines that wait for the callback.
const MOST_WAITING: usize = 10_000;
/// How long [`raft_set_log_callback`] waits for the callback before.
const UNDER_WAY: Duration = Duration::from_secs(5);
/// How long a call waits until the callback has what it logged.
const LAST_LINES: Duration = Duration::from_secs(1);

thread_local! {
    static IN_CALLBACK: Cell<bool> = const { Cell::new(false) };
}

/// The lines that wait for the callback, and the thread that passes them on. So a slow callback delays no
/// node, and may call this library.
struct Lines {
    home: Process,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(raft_log_level, CString, CString)>,
    /// The lines that found no room.
    left_out: usize,
    has_thread: bool,
    is_calling: bool,
}

impl Lines {
    fn here() -> &'static Lines {
        loop {
            let lines = LINES.load(Ordering::SeqCst);
            // SAFETY: it is NULL, or was made below, and is never freed.
            if let Some(lines) = unsafe { lines.as_ref() }.filter(|lines| lines.home.is_here()) {
                return lines;
            }
            let new = Lines { home: Process::here(), queue: Mutex::default(), changed: Condvar::new() };
            let new = Box::into_raw(Box::new(new));
            if LINES.compare_exchange(lines, new, Ordering::SeqCst, Ordering::SeqCst).is_err() {
                // SAFETY: another thread was quicker, and nobody has seen this one.
                drop(unsafe { Box::from_raw(new) });
            }
        }
    }

    fn add(&'static self, line: (raft_log_level, CString, CString)) {
        let mut queue = self.queue.lock();
        if !queue.has_thread {
            // Without a thread, the next line tries again.
            queue.has_thread = threads::spawn("raft-log", || self.pass_on()).is_ok();
        }
        if queue.waiting.len() < MOST_WAITING {
            queue.waiting.push_back(line);
            self.changed.notify_all();
        } else {
            queue.left_out += 1;
        }
    }

    fn pass_on(&self) {
        let mut queue = self.queue.lock();
        loop {
            let callback = CALLBACK.load(Ordering::SeqCst);
            let user_data = USER_DATA.load(Ordering::SeqCst);
            if callback.is_null() {
                *queue = Queue::default();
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
            // it waits for the end of this call. Both texts live until then.
            unsafe { callback(level, target.as_ptr(), message.as_ptr(), user_data) };
            IN_CALLBACK.set(false);
            queue = self.queue.lock();
            queue.is_calling = false;
            self.changed.notify_all();
        }
    }

    /// Waits until the callback has all lines, or until the limit.
    fn finish(&self, limit: Duration) {
        let is_behind = |queue: &Queue| queue.is_calling || queue.has_thread && !queue.waiting.is_empty();
        drop(self.wait_while(limit, is_behind));
    }

    /// Waits for a change. Returns `None` if that takes too long.
    fn wait_while(&self, limit: Duration, holds: impl Fn(&Queue) -> bool) -> Option<MutexGuard<'_, Queue>> {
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

impl Queue {
    fn next(&mut self) -> Option<(raft_log_level, CString, CString)> {
        if self.waiting.is_empty() && self.left_out > 0 {
            let message = format!("{} lines are missing here: the log callback was too slow", self.left_out);
            self.left_out = 0;
            return Some((RAFT_LOG_WARN, c"raft".to_owned(), text(&message)));
        }
        self.waiting.pop_front()
    }
}

/// Returns what a call has done once the callback has what it logged: the program may end next.
pub(crate) fn told<T>(done: T) -> T {
    told_within(LAST_LINES, done)
}

/// As [`told`], but waits no longer than this.
pub(crate) fn told_within<T>(limit: Duration, done: T) -> T {
    if !CALLBACK.load(Ordering::SeqCst).is_null() && !IN_CALLBACK.get() {
        Lines::here().finish(limit.min(LAST_LINES));
    }
    done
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
            let message = format!("{max_level} is no raft_log_level: it is from 1 (error) to 5 (trace)");
            return Err(Problem::new(RAFT_BAD_REQUEST, message));
        }
        if IN_CALLBACK.get() {
            let message = "a log callback cannot be replaced from within one: it would wait for itself";
            return Err(Problem::new(RAFT_CONFLICT, message));
        }
        if callback.is_some() {
            subscribe()?;
        }
        let late = || Problem::new(RAFT_TIMEOUT, "the log callback before this one does not come back");
        // No call begins while the queue is locked.
        let lines = Lines::here();
        lines.finish(LAST_LINES);
        let mut queue = lines.wait_while(UNDER_WAY, |queue| queue.is_calling).ok_or_else(late)?;
        queue.waiting.clear();
        // A child that is forked between these steps has no callback, and never one with another's data.
        CALLBACK.store(null_mut(), Ordering::SeqCst);
        USER_DATA.store(user_data, Ordering::SeqCst);
        CALLBACK.store(callback.map_or(null_mut(), |callback| callback as *mut ()), Ordering::SeqCst);
        MOST.store(if callback.is_some() { max_level } else { 0 }, Ordering::SeqCst);
        // Without a callback, the thread ends.
        lines.changed.notify_all();
        Ok(())
    })
}

fn subscribe() -> Result<(), Problem> {
    let is_ours = || get_default(|subscriber| subscriber.is::<ToHost>());
    // Two threads may try at the same time.
    if is_ours() || set_global_default(ToHost).is_ok() || is_ours() {
        return Ok(());
    }
    Err(Problem::new(RAFT_CONFLICT, "another part of this process takes the log already"))
}

struct ToHost;

impl Subscriber for ToHost {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        // The program may change the level at any time.
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        level(*metadata.level()) as i32 <= MOST.load(Ordering::Relaxed)
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        guard((), || hand_over(event));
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

fn hand_over(event: &Event<'_>) {
    // Without this, a callback that calls the library would cause further callbacks without end.
    if IN_CALLBACK.get() {
        return;
    }
    let mut line = Line::default();
    event.record(&mut line);
    if let Some(node) = threads::node() {
        // Writing into a String cannot fail.
        let _ = write!(line.fields, " node={node}");
    }
    let target = text(event.metadata().target());
    let message = text(&(line.message + &line.fields));
    Lines::here().add((level(*event.metadata().level()), target, message));
}

fn text(text: &str) -> CString {
    CString::new(text.replace('\0', "\\0")).unwrap_or_default()
}

/// The message of a log event, and its fields as `name=value`.
#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing into a String cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
