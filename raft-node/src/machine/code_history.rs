//! Records which code has executed an object's commands, to warn before other code replays them.
//!
//! The result journal cannot see an edit that changes only the state. A graceful stop prevents the replay
//! with a snapshot, but a crash does not. Like the journal, this file is local and never synced.
//!
//! ```text
//! line   the first log index that the code has executed · its fingerprint · its runtime
//! ```

use std::fs;
use std::io::{self, Write as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_platform::permissions::create;

use super::SNAPSHOT_COMMAND;

/// The file, within the directory of the result journal.
const FILE: &str = "code";

/// How many changes of the code are kept.
const MAX_LINES: usize = 64;

/// What an object needs for that warning, and for the snapshots that prevent it.
#[derive(Clone)]
pub(crate) struct ReplayGuard {
    /// Such as `Python 3.11`.
    pub(super) runtime: String,
    pub(super) warn: Arc<dyn Fn(String) + Send + Sync>,
    pub(super) wants_snapshot: Arc<dyn Fn(bool, u64) -> bool + Send + Sync>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Code {
    fingerprint: u64,
    runtime: String,
}

/// The history of one object.
pub(super) struct CodeHistory {
    path: PathBuf,
    name: String,
    own: Code,
    /// Taken by the first warning.
    warn: Option<Arc<dyn Fn(String) + Send + Sync>>,
    /// Each code with its first log index, in ascending order.
    lines: Vec<(u64, Code)>,
}

impl CodeHistory {
    pub(super) fn load(journal: &Path, name: &str, fingerprint: u64, guard: ReplayGuard) -> CodeHistory {
        let path = journal.join(FILE);
        let lines = fs::read_to_string(&path).unwrap_or_default().lines().filter_map(parse_line).collect();
        let own = Code { fingerprint, runtime: guard.runtime };
        CodeHistory { path, name: name.to_owned(), own, warn: Some(guard.warn), lines }
    }

    /// Returns whether other code has executed one of these commands, and warns the first time.
    pub(super) fn check_replay(&mut self, replayed: RangeInclusive<u64>) -> bool {
        let first = self.lines.partition_point(|(index, _)| index <= replayed.start()).saturating_sub(1);
        let mut earlier = self.lines[first..].iter().take_while(|(index, _)| index <= replayed.end());
        let Some((_, other)) = earlier.find(|(_, code)| *code != self.own) else { return false };
        if let Some(warn) = self.warn.take() {
            warn(self.describe(other));
        }
        true
    }

    /// Notes that this code has executed a new command.
    pub(super) fn record(&mut self, index: u64) -> io::Result<()> {
        if self.lines.last().is_some_and(|(first, code)| *first <= index && *code == self.own) {
            return Ok(());
        }
        self.lines.retain(|(first, _)| *first < index);
        self.lines.push((index, self.own.clone()));
        self.lines.drain(..self.lines.len().saturating_sub(MAX_LINES));
        let line =
            |(index, code): &(u64, Code)| format!("{index} {:016x} {}\n", code.fingerprint, code.runtime);
        create(&self.path)?.write_all(self.lines.iter().map(line).collect::<String>().as_bytes())
    }

    /// Notes that the file was deleted.
    pub(super) fn clear(&mut self) {
        self.lines.clear();
    }

    fn describe(&self, other: &Code) -> String {
        let mut earlier = Vec::new();
        earlier.extend((other.fingerprint != self.own.fingerprint).then_some("the earlier code"));
        earlier.extend((other.runtime != self.own.runtime).then_some(other.runtime.as_str()));
        format!(
            "{} replays commands that ran with {earlier}, so their effects may change. If that is harmless, \
             take a snapshot: call node.snapshot(), or run {SNAPSHOT_COMMAND}. Otherwise, run {earlier} \
             again, and take it there. Until then, each start replays them, and all later commands",
            self.name,
            earlier = earlier.join(" and ")
        )
    }
}

fn parse_line(line: &str) -> Option<(u64, Code)> {
    let (index, rest) = line.split_once(' ')?;
    let (fingerprint, runtime) = rest.split_once(' ')?;
    let code = Code { fingerprint: u64::from_str_radix(fingerprint, 16).ok()?, runtime: runtime.to_owned() };
    Some((index.parse().ok()?, code))
}

#[cfg(test)]
mod tests {
    use raft_fork::sync::Mutex;

    use super::*;

    #[test]
    fn only_commands_of_other_code_or_another_runtime_cause_a_warning() {
        let (dir, warnings) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(Vec::new())));
        let started = |fingerprint, runtime: &str| {
            let warnings = Arc::clone(&warnings);
            let warn = Arc::new(move |text| warnings.lock().push(text));
            let guard = ReplayGuard { runtime: runtime.into(), warn, wants_snapshot: Arc::new(|_, _| true) };
            CodeHistory::load(dir.path(), "bank", fingerprint, guard)
        };
        assert!(!started(1, "Python 3.9").check_replay(1..=9), "earlier releases have left no history");
        started(1, "Python 3.9").record(10).unwrap();
        started(2, "Python 3.9").record(20).unwrap();
        started(2, "Python 3.9").record(25).unwrap();
        let differs = |fingerprint, range| started(fingerprint, "Python 3.9").check_replay(range);
        assert_eq!([1..=9, 5..=19, 19..=20, 30..=31].map(|it| differs(1, it)), [false, false, true, true]);
        assert_eq!([1..=9, 5..=19, 19..=20, 20..=31].map(|it| differs(2, it)), [false, true, true, false]);
        warnings.lock().clear();
        let mut upgraded = started(2, "Python 3.15");
        assert!(upgraded.check_replay(20..=21) && upgraded.check_replay(22..=23));
        let warnings = warnings.lock();
        assert!(warnings.len() == 1 && warnings[0].contains("ran with Python 3.9, so"), "{warnings:?}");
    }
}
