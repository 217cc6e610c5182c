//! Hashes everything that happens in a run, to check determinism, and collects the event log (`--story`) if
//! requested.

use std::fmt::{self, Write};
use std::hash::Hasher as _;

use raft_core::encoding;
use raft_core::replica::Event;
use raft_core::types::Time;
use twox_hash::XxHash3_64;

/// The hash and the event log of a run.
pub(crate) struct Trace {
    hash: XxHash3_64,
    wants_story: bool,
    lines: Vec<String>,
    /// Reused for each event.
    buffer: Vec<u8>,
}

/// The maximum number of lines in the event log. Later ones are dropped.
const MAX_STORY_LINES: usize = 200_000;

struct HashWriter<'a>(&'a mut XxHash3_64);

impl Write for HashWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

impl Trace {
    pub(crate) fn new(wants_story: bool) -> Trace {
        Trace { hash: XxHash3_64::new(), wants_story, lines: Vec::new(), buffer: Vec::new() }
    }

    /// Adds anything else that happened to the hash.
    pub(crate) fn note(&mut self, now: Time, what: fmt::Arguments<'_>) {
        self.hash.write(&now.as_micros().to_le_bytes());
        // Hashing cannot fail.
        let _ = HashWriter(&mut self.hash).write_fmt(what);
    }

    /// Adds an event to the hash. `at` is the server that handles it.
    pub(crate) fn note_event(&mut self, now: Time, at: usize, event: &Event) {
        self.hash.write(&now.as_micros().to_le_bytes());
        self.hash.write(&at.to_le_bytes());
        self.buffer.clear();
        let buffer = std::mem::take(&mut self.buffer);
        self.buffer = encoding::append(event, buffer);
        self.hash.write(&self.buffer);
    }

    pub(crate) fn note_bytes(&mut self, bytes: &[u8]) {
        self.hash.write(bytes);
    }

    /// Adds a line to the event log, if one was requested.
    pub(crate) fn log(&mut self, now: Time, line: impl FnOnce() -> String) {
        if self.wants_story && self.lines.len() < MAX_STORY_LINES {
            let micros = now.as_micros();
            self.lines.push(format!("{:>5}.{:03} ms  {}", micros / 1000, micros % 1000, line()));
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash.finish()
    }

    pub(crate) fn take_story(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }
}
