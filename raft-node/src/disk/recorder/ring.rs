//! Keeps the latest pieces of a recording, in files or in memory.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raft_core::types::LogIndex;
use raft_fork::File;
use raft_platform::fs::{remove_dir_all, remove_file, rename};
use raft_platform::permissions::{create_dir, create_with};

use super::buffer::{PieceBytes, PieceStart};
use crate::disk::file_names::RECORDING;
use crate::disk::ignore_not_found;

/// How many pieces are kept, including the current one.
pub(super) const MAX_PIECES: usize = 4;

/// The subdirectory with the recording of this process.
const CURRENT: &str = "current";
/// The subdirectory with the recording of the process before it.
const PREVIOUS: &str = "previous";
/// The suffix of a piece that starts after a gap.
const AFTER_GAP: &str = "-after-gap";

/// A piece that is read from its beginning.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) base: LogIndex,
    /// See [`PieceStart::snapshot`].
    pub(crate) snapshot: LogIndex,
    /// See [`PieceStart::safe_snapshot`].
    pub(crate) safe_snapshot: LogIndex,
    pub(crate) content: PieceContent,
}

impl Piece {
    fn new(start: PieceStart, content: PieceContent) -> Piece {
        Piece { base: start.base, snapshot: start.snapshot, safe_snapshot: start.safe_snapshot, content }
    }
}

/// The bytes of a piece.
#[derive(Debug)]
pub(crate) enum PieceContent {
    /// Read `left` bytes from the file. The rest was written after the reader came.
    File {
        file: File,
        left: u64,
    },
    Memory(VecDeque<Bytes>),
}

/// The pieces of a recording.
#[derive(Debug)]
pub(super) enum PieceRing {
    Files(PieceFiles),
    Memory(VecDeque<(PieceStart, VecDeque<Bytes>)>),
}

/// Pieces in a directory, each in a file.
#[derive(Debug)]
pub(super) struct PieceFiles {
    directory: PathBuf,
    /// The oldest comes first.
    kept: VecDeque<(PieceStart, PathBuf)>,
    /// The file of the last piece.
    open: Option<File>,
    begun: u64,
}

impl PieceRing {
    /// Creates a ring in a data directory. The recording of the process before becomes the previous one.
    pub(super) fn in_directory(data_dir: &Path) -> io::Result<PieceRing> {
        let current = current(data_dir);
        if current.exists() {
            let previous = previous(data_dir);
            ignore_not_found(remove_dir_all(&previous))?;
            rename(&current, &previous)?;
        }
        create_dir(&data_dir.join(RECORDING))?;
        create_dir(&current)?;
        Ok(PieceRing::Files(PieceFiles { directory: current, kept: VecDeque::new(), open: None, begun: 0 }))
    }

    /// Creates a ring in memory.
    pub(super) fn in_memory() -> PieceRing {
        PieceRing::Memory(VecDeque::new())
    }

    /// Adds to the last piece, or starts a new one. A piece after a gap replaces all earlier ones, because a
    /// replay cannot get across the gap.
    pub(super) fn add(&mut self, part: &PieceBytes<'_>) -> io::Result<()> {
        match (self, part.start) {
            (PieceRing::Files(files), start) => {
                if let Some(start) = start {
                    files.begin(start)?;
                    // Before the write, which may need the space.
                    files.forget(keeps(start))?;
                }
                let Some(open) = &mut files.open else { return Ok(()) };
                open.write_all(part.bytes)
            }
            (PieceRing::Memory(pieces), start) => {
                if let Some(start) = start {
                    pieces.push_back((start, VecDeque::new()));
                    while pieces.len() > keeps(start) {
                        pieces.pop_front();
                    }
                }
                if let Some((_, last)) = pieces.back_mut() {
                    last.push_back(Bytes::copy_from_slice(part.bytes));
                }
                Ok(())
            }
        }
    }

    /// Returns the pieces, oldest first. Readers can use them while the ring changes.
    pub(super) fn pieces(&self) -> io::Result<VecDeque<Piece>> {
        match self {
            PieceRing::Files(files) => {
                files.kept.iter().map(|(start, path)| open_piece(*start, path)).collect()
            }
            PieceRing::Memory(pieces) => {
                let copies = pieces.iter().cloned();
                Ok(copies.map(|(start, parts)| Piece::new(start, PieceContent::Memory(parts))).collect())
            }
        }
    }
}

/// Returns how many pieces to keep after this start.
fn keeps(start: PieceStart) -> usize {
    if start.after_gap { 1 } else { MAX_PIECES }
}

impl PieceFiles {
    fn begin(&mut self, start: PieceStart) -> io::Result<()> {
        self.begun += 1;
        // Somebody may have removed them.
        self.directory.parent().map_or(Ok(()), create_dir)?;
        create_dir(&self.directory)?;
        let gap = if start.after_gap { AFTER_GAP } else { "" };
        let path = self.directory.join(format!("piece-{:020}{gap}", self.begun));
        self.open = Some(create_with(OpenOptions::new().append(true).create_new(true), &path)?);
        self.kept.push_back((start, path));
        Ok(())
    }

    /// Removes the oldest pieces until at most `max` are left.
    fn forget(&mut self, max: usize) -> io::Result<()> {
        while self.kept.len() > max {
            if let Some((_, path)) = self.kept.pop_front() {
                ignore_not_found(remove_file(path))?;
            }
        }
        Ok(())
    }
}

fn open_piece(start: PieceStart, path: &Path) -> io::Result<Piece> {
    let file = File::open(path)?;
    let left = file.metadata()?.len();
    Ok(Piece::new(start, PieceContent::File { file, left }))
}

impl PieceContent {
    /// Returns the next bytes, or `None` at the end. Reads at most `max` bytes from a file.
    pub(crate) fn next(&mut self, max: usize) -> io::Result<Option<Bytes>> {
        match self {
            PieceContent::Memory(parts) => Ok(parts.pop_front()),
            PieceContent::File { left: 0, .. } => Ok(None),
            PieceContent::File { file, left } => {
                let mut bytes = vec![0; usize::try_from(*left).unwrap_or(usize::MAX).min(max)];
                file.read_exact(&mut bytes)?;
                *left -= bytes.len() as u64;
                Ok(Some(bytes.into()))
            }
        }
    }
}

fn current(data_dir: &Path) -> PathBuf {
    data_dir.join(RECORDING).join(CURRENT)
}

fn previous(data_dir: &Path) -> PathBuf {
    data_dir.join(RECORDING).join(PREVIOUS)
}

/// Reads the recording in a data directory, starting after the last gap. Returns no bytes if there is none.
///
/// # Errors
/// When the files cannot be read.
pub fn read_pieces(data_dir: &Path, which: RecordingSelector) -> io::Result<Vec<u8>> {
    let directory = match which {
        RecordingSelector::Current => current(data_dir),
        RecordingSelector::Previous => previous(data_dir),
    };
    let names = match fs::read_dir(directory) {
        Ok(names) => names,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut paths: Vec<PathBuf> = names.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    paths.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("piece-")));
    paths.sort_unstable();
    let is_gap = |path: &PathBuf| path.to_string_lossy().ends_with(AFTER_GAP);
    let first = paths.iter().rposition(is_gap).unwrap_or(0);
    let mut bytes = Vec::new();
    for path in &paths[first..] {
        File::open(path)?.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Selects a recording in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordingSelector {
    /// The recording of the running process, or of the last one.
    Current,
    /// The recording of the process before that.
    Previous,
}
