//! Shows the progress of a long transfer on stderr, if that is a terminal.

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write};
use std::time::{Duration, Instant};

use raft_node::client::ClientError;

use crate::failure::Failure;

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
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }
}

/// Copies the chunks of a download, and shows the progress. Returns the number of bytes. Fails if the output
/// is closed early.
pub(crate) async fn copy_download<T: AsRef<[u8]>>(
    what: &str,
    to: &mut dyn Write,
    mut next_chunk: impl AsyncFnMut() -> Result<Option<T>, ClientError>,
) -> Result<u64, Failure> {
    let write_error = |error| Failure::cannot_write(what, &error);
    let mut progress = Progress::new();
    let mut bytes = 0;
    while let Some(chunk) = next_chunk().await? {
        to.write_all(chunk.as_ref()).map_err(write_error)?;
        bytes += chunk.as_ref().len() as u64;
        progress.show(format_args!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)));
    }
    to.flush().map_err(write_error)?;
    Ok(bytes)
}
