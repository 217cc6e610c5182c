//! The pieces of a snapshot of a directory. Neither direction holds more than one piece in memory.
//!
//! ```text
//! head     "\0folder\x01" · index of the last command u64 (little-endian) · mark
//! folder   1 · path        for each folder, before all that is in it
//! file     2 · path        for each file
//! data     3 · bytes       of the last file, any number of times
//! end      4
//! ```
//!
//! Paths are relative, and have `/` as their separator on every system.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use raft_core::types::LogIndex;
use raft_fork::File;
use raft_platform::fs::{decode_path, encode_path, sync_all, sync_data, sync_directory};
use raft_platform::permissions;

use super::state_directories::remove_copy_or_warn;

const MAGIC: &[u8] = b"\0folder\x01";
const FOLDER: u8 = 1;
const FILE: u8 = 2;
const DATA: u8 = 3;
const END: u8 = 4;

/// The maximum bytes of a file in one piece. Pieces alternate with batches of commands, so small ones would
/// make the snapshots of a busy node slow.
const DATA_BYTES: usize = 256 << 10;

/// A file is synced after this many bytes, so that the last sync is short: the node waits for that one.
const SYNC_BYTES: usize = 4 << 20;

/// The first piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SnapshotHeader {
    /// The log index of the last command in the state; 0 if there was none.
    pub(super) applied: LogIndex,
    pub(super) mark: String,
}

impl SnapshotHeader {
    pub(super) fn encode(&self) -> Bytes {
        [MAGIC, &self.applied.0.to_le_bytes(), self.mark.as_bytes()].concat().into()
    }

    pub(super) fn decode(piece: &[u8]) -> Option<SnapshotHeader> {
        let (applied, mark) = piece.strip_prefix(MAGIC)?.split_first_chunk()?;
        let mark = std::str::from_utf8(mark).ok()?.to_owned();
        Some(SnapshotHeader { applied: LogIndex(u64::from_le_bytes(*applied)), mark })
    }
}

/// Turns a directory into pieces. Dropping it empties the directory.
pub(super) struct DirectoryPacker {
    folder: PathBuf,
    /// The pieces without data that are still to come, the next one last.
    entries: Vec<Bytes>,
    file: Option<File>,
}

impl DirectoryPacker {
    /// Takes over a directory. Its files may come later, until [`DirectoryPacker::list`].
    pub(super) fn new(folder: PathBuf) -> DirectoryPacker {
        DirectoryPacker { folder, entries: Vec::new(), file: None }
    }

    /// Finds all files.
    pub(super) fn list(&mut self) -> io::Result<()> {
        self.list_below(Path::new(""))?;
        if self.entries.is_empty() {
            return Err(io::Error::other("`copy` has written nothing to its folder"));
        }
        self.entries.push(Bytes::from_static(&[END]));
        self.entries.reverse();
        Ok(())
    }

    fn list_below(&mut self, below: &Path) -> io::Result<()> {
        let mut found = fs::read_dir(self.folder.join(below))?.collect::<io::Result<Vec<_>>>()?;
        found.sort_by_key(fs::DirEntry::file_name);
        for entry in found {
            let path = below.join(entry.file_name());
            let kind = match entry.file_type()? {
                kind if kind.is_dir() => FOLDER,
                kind if kind.is_file() => FILE,
                _ => return Err(io::Error::other(format!("{path:?} is neither a file nor a folder"))),
            };
            self.entries.push([&[kind][..], &encode_path(&path)?].concat().into());
            if kind == FOLDER {
                self.list_below(&path)?;
            }
        }
        Ok(())
    }

    /// Returns the next piece, or `None` after the last one.
    pub(super) fn next_piece(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(file) = &mut self.file {
            let mut piece = Vec::with_capacity(1 + DATA_BYTES);
            piece.push(DATA);
            if file.take(DATA_BYTES as u64).read_to_end(&mut piece)? > 0 {
                return Ok(Some(piece.into()));
            }
        }
        let entry = self.entries.pop();
        self.file = match entry.as_deref() {
            Some([FILE, path @ ..]) => Some(File::open(self.folder.join(decode_path(path)?))?),
            _ => None,
        };
        Ok(entry)
    }
}

impl Drop for DirectoryPacker {
    fn drop(&mut self) {
        self.file = None;
        remove_copy_or_warn(&self.folder);
    }
}

/// Turns the pieces after the head into a directory.
pub(super) struct DirectoryUnpacker {
    /// The directory itself, and then those in it.
    folders: Vec<PathBuf>,
    file: Option<File>,
    unsynced: usize,
    is_complete: bool,
}

impl DirectoryUnpacker {
    /// Begins to fill an empty directory.
    pub(super) fn new(folder: PathBuf) -> DirectoryUnpacker {
        DirectoryUnpacker { folders: vec![folder], file: None, unsynced: 0, is_complete: false }
    }

    /// Whether all files are there, and durable.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn add(&mut self, piece: &[u8]) -> io::Result<()> {
        match (piece, &mut self.file) {
            _ if self.is_complete => return Err(io::Error::other("a piece follows the last one")),
            ([DATA, data @ ..], Some(file)) => {
                file.write_all(data)?;
                self.unsynced += data.len();
                if self.unsynced >= SYNC_BYTES {
                    self.unsynced = 0;
                    sync_data(file)?;
                }
            }
            ([FILE, path @ ..], _) => {
                self.end_file()?;
                // A file system that ignores case would otherwise merge two files.
                let mut options = fs::OpenOptions::new();
                options.write(true).create_new(true);
                self.file = Some(permissions::create_with(&mut options, &self.inside(path)?)?);
            }
            ([FOLDER, path @ ..], _) => {
                self.end_file()?;
                let folder = self.inside(path)?;
                if folder.exists() {
                    let reason = format!("{folder:?} exists already: the file system may ignore case");
                    return Err(io::Error::other(reason));
                }
                permissions::create_dir(&folder)?;
                self.folders.push(folder);
            }
            ([END], _) => {
                self.end_file()?;
                self.folders.iter().try_for_each(|folder| sync_directory(folder))?;
                self.is_complete = true;
            }
            _ => return Err(io::Error::other("a piece has an unexpected type")),
        }
        Ok(())
    }

    fn end_file(&mut self) -> io::Result<()> {
        self.unsynced = 0;
        self.file.take().map_or(Ok(()), |file| sync_all(&file))
    }

    /// Refuses a path that leads out of the directory: a backup can come from anywhere.
    fn inside(&self, path: &[u8]) -> io::Result<PathBuf> {
        let path = decode_path(path)?;
        if !path.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(io::Error::other(format!("the path {path:?} leads out of the folder")));
        }
        Ok(self.folders[0].join(path))
    }
}
