//! Shows the progress of a long transfer on stderr, if that is a terminal.

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(200);
const CLEAR_LINE: &str = "\r\x1b[K";

/// One line of progress. Dropping it clears the line.
pub(crate) struct Progress {
    /// `None` without a terminal.
    next_update: Option<Instant>,
    is_shown: bool,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        Progress {
            next_update: io::stderr().is_terminal().then(|| Instant::now() + INTERVAL),
            is_shown: false,
        }
    }

    pub(crate) fn show(&mut self, text: Arguments<'_>) {
        if self.next_update.is_some_and(|next| next <= Instant::now()) {
            self.next_update = Some(Instant::now() + INTERVAL);
            self.is_shown = true;
            let _ = write!(io::stderr(), "{CLEAR_LINE}{text}");
        }
    }

    pub(crate) fn show_bytes(&mut self, bytes: u64) {
        self.show(format_args!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }
}
