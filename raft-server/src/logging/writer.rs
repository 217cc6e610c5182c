//! Writes log lines on a separate thread, so that a blocked stderr cannot stop the node.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// How many lines can wait for stderr. Further lines are dropped and counted.
const MAX_QUEUED_LINES: usize = 4096;
/// How long the process waits for the last lines when it ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum LogMessage {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

/// Sends lines to the thread.
pub(crate) struct LogSender {
    lines: SyncSender<LogMessage>,
    dropped: Arc<AtomicU64>,
}

/// Dropping it waits for the queued lines, but not longer than a second.
pub(crate) struct FlushGuard(SyncSender<LogMessage>);

/// Starts the thread that writes to stderr.
pub(crate) fn to_stderr() -> (Arc<LogSender>, FlushGuard) {
    let (lines, waiting) = sync_channel(MAX_QUEUED_LINES);
    let dropped = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&dropped);
    // Ignore the error: without the thread there is no log, but the node can run.
    let _ = thread::Builder::new().name("log".into()).spawn(move || write(&waiting, &count, io::stderr()));
    (Arc::new(LogSender { lines: lines.clone(), dropped }), FlushGuard(lines))
}

fn write(waiting: &Receiver<LogMessage>, dropped: &AtomicU64, mut to: impl Write) {
    for message in waiting {
        match message {
            LogMessage::Line(line) => {
                let lost = dropped.swap(0, Ordering::Relaxed);
                if lost > 0 {
                    let _ = writeln!(to, "({lost} log lines were dropped: stderr was not read fast enough)");
                }
                let _ = to.write_all(&line);
            }
            LogMessage::Flush(done) => {
                let _ = to.flush();
                let _ = done.send(());
            }
        }
    }
}

impl Write for &LogSender {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.lines.try_send(LogMessage::Line(line.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for FlushGuard {
    fn drop(&mut self) {
        let (done, written) = sync_channel(1);
        if self.0.try_send(LogMessage::Flush(done)).is_ok() {
            let _ = written.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_buffer_are_dropped_and_counted() {
        let (lines, waiting) = sync_channel(2);
        let dropped = Arc::new(AtomicU64::new(0));
        let log = LogSender { lines, dropped: Arc::clone(&dropped) };
        for line in ["one\n", "two\n", "three\n"] {
            (&log).write_all(line.as_bytes()).unwrap();
        }
        drop(log);
        let mut written = Vec::new();
        write(&waiting, &dropped, &mut written);
        let written = String::from_utf8(written).unwrap();
        assert!(written.contains("(1 log lines were dropped"), "{written}");
        assert!(written.ends_with("one\ntwo\n"), "{written}");
    }
}
