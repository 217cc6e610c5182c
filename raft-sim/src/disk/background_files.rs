//! Files that a disk writes in the background. If the power fails, any part of the unflushed data may be
//! lost.

use std::collections::BTreeMap;

use raft_core::disk::{BackgroundOp, BackgroundOutcome, FileName};
use raft_core::log::execute_log_read;

use super::{Files, SECTOR};
use crate::fault::{Fault, FaultInjector};
use crate::rng::SeededRng;

/// The files whose content, as a process reads it, differs from the durable content.
#[derive(Debug, Default)]
pub(crate) struct BackgroundFiles(BTreeMap<FileName, Vec<u8>>);

impl BackgroundFiles {
    /// Executes an operation. `safe` contains the durable files.
    pub(crate) fn carry_out(&mut self, op: &BackgroundOp, safe: &mut Files) -> BackgroundOutcome {
        if let Some(read) = execute_log_read(safe, op) {
            return read;
        }
        let name = op.file();
        // The operation reads and changes one file, as the process sees it.
        let mut seen = Files::new();
        if let Some(content) = self.0.get(name).or_else(|| safe.get(name)) {
            seen.insert(name.to_owned(), content.clone());
        }
        let outcome = op.carry_out(&mut seen);
        if outcome.is_ok() {
            match op {
                BackgroundOp::Read { .. } | BackgroundOp::Entries { .. } => {}
                BackgroundOp::Create { .. } | BackgroundOp::Write { sync: false, .. } => {
                    self.0.append(&mut seen)
                }
                BackgroundOp::Write { sync: true, .. }
                | BackgroundOp::Finish { .. }
                | BackgroundOp::Remove { .. } => {
                    self.0.remove(name);
                    safe.remove(name);
                    safe.append(&mut seen);
                }
            }
        }
        outcome
    }

    /// Executes an operation that was interrupted: wholly, partly or not at all. The result is not flushed.
    pub(crate) fn begin(&mut self, op: &BackgroundOp, safe: &mut Files, rng: &mut SeededRng) {
        match op {
            BackgroundOp::Write { file, offset, data, .. } => {
                let some = data.slice(..rng.index(data.len() + 1));
                let op = BackgroundOp::Write { file: file.clone(), offset: *offset, data: some, sync: false };
                // The process is gone, so it does not get the result.
                drop(self.carry_out(&op, safe));
            }
            op if rng.one_in(2) => drop(self.carry_out(op, safe)),
            _ => {}
        }
    }

    /// Adds the content that only a process can read to the durable files.
    pub(crate) fn overlay(&self, files: &mut Files) {
        files.extend(self.0.iter().map(|(name, content)| (name.clone(), content.clone())));
    }

    /// Loses unflushed data. Each file keeps its durable content or the content that the process saw, or a
    /// mixture: a random length, with some old sectors.
    pub(crate) fn lose_power(&mut self, safe: &mut Files, faults: &mut FaultInjector) {
        for (name, mut content) in std::mem::take(&mut self.0) {
            if faults.strikes(Fault::AllLost) {
                continue;
            }
            if faults.strikes(Fault::TornSector) {
                let before = safe.get(&name).cloned().unwrap_or_default();
                tear(&mut content, &before, faults.dice(Fault::TornSector));
            }
            safe.insert(name, content);
        }
    }
}

fn tear(content: &mut Vec<u8>, before: &[u8], rng: &mut SeededRng) {
    let shortest = before.len().min(content.len());
    content.truncate(shortest + rng.index(content.len() - shortest + 1));
    let before = before.iter().copied().chain(std::iter::repeat(0));
    let before: Vec<u8> = before.take(content.len()).collect();
    for (sector, old) in content.chunks_mut(SECTOR).zip(before.chunks(SECTOR)) {
        if rng.one_in(2) {
            sector.copy_from_slice(old);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn write(data: &[u8], offset: u64, sync: bool) -> BackgroundOp {
        BackgroundOp::Write { file: "s".to_owned(), offset, data: Bytes::copy_from_slice(data), sync }
    }

    fn seen(background_io: &BackgroundFiles, safe: &Files) -> Option<Vec<u8>> {
        let mut files = safe.clone();
        background_io.overlay(&mut files);
        files.remove("s")
    }

    #[test]
    fn flushed_data_survives_a_power_failure() {
        for seed in 1..200 {
            let mut background_io = BackgroundFiles::default();
            let mut safe = Files::new();
            let mut faults = FaultInjector::draw(seed, &[]);
            let flushed = [7; 2 * SECTOR];
            for op in [BackgroundOp::Create { file: "s".to_owned() }, write(&flushed, 0, true)] {
                background_io.carry_out(&op, &mut safe).expect("done");
            }
            assert_eq!(safe.get("s").map(Vec::as_slice), Some(&flushed[..]));
            background_io
                .carry_out(&write(&[9; 3 * SECTOR], 2 * SECTOR as u64, false), &mut safe)
                .expect("done");
            assert_eq!(seen(&background_io, &safe).map(|content| content.len()), Some(5 * SECTOR));
            background_io.lose_power(&mut safe, &mut faults);
            let left = seen(&background_io, &safe).expect("its name is safe");
            assert_eq!(&left[..2 * SECTOR], &flushed[..], "seed {seed}");
            assert!(left.len() <= 5 * SECTOR && left[2 * SECTOR..].iter().all(|&b| b == 9 || b == 0));
        }
    }

    #[test]
    fn a_power_failure_loses_unflushed_data_in_every_way() {
        let mut ends = std::collections::BTreeSet::new();
        for seed in 1..400 {
            let mut background_io = BackgroundFiles::default();
            let mut safe = Files::new();
            let mut faults = FaultInjector::draw(seed, &[]);
            for op in [BackgroundOp::Create { file: "s".to_owned() }, write(&[9; 2 * SECTOR], 0, false)] {
                background_io.carry_out(&op, &mut safe).expect("done");
            }
            background_io.lose_power(&mut safe, &mut faults);
            let left = safe.get("s");
            ends.insert(left.map(|content| {
                let is_whole = content.len() == 2 * SECTOR && content.iter().all(|&b| b == 9);
                if is_whole { "whole" } else { "torn" }
            }));
        }
        assert_eq!(ends.into_iter().collect::<Vec<_>>(), [None, Some("torn"), Some("whole")]);
    }

    #[test]
    fn a_finished_file_has_its_new_name_only() {
        let mut background_io = BackgroundFiles::default();
        let mut safe = Files::new();
        let finish = BackgroundOp::Finish { file: "s".to_owned(), length: 2, name: "whole".to_owned() };
        for op in [BackgroundOp::Create { file: "s".to_owned() }, write(b"abc", 0, false), finish] {
            background_io.carry_out(&op, &mut safe).expect("done");
        }
        assert_eq!((safe.remove("whole"), seen(&background_io, &safe)), (Some(b"ab".to_vec()), None));
    }
}
