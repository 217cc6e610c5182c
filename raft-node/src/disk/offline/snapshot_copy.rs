//! Copies a snapshot for a new cluster, with the same state at the same index or a higher one.

use std::io::{self, Read, Write as _};
use std::path::Path;

use raft_core::access::has_tokens;
use raft_core::consensus::Configuration;
use raft_core::disk::SnapshotFile;
use raft_core::kv::raise_revision;
use raft_core::parts::{Address, SnapshotObjects};
use raft_core::snapshot::{Header, Piece, Reader, SnapshotError, Writer};
use raft_core::types::{ClusterId, LogIndex};
use raft_platform::fs::sync_all;
use raft_platform::permissions::create;

/// How many bytes to read at once.
const READ_BYTES: usize = 256 << 10;

/// Why a snapshot could not be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The snapshot is corrupt or incomplete.
    #[error(transparent)]
    Unusable(#[from] SnapshotError),
    /// The snapshot cannot be read, or the copy cannot be written.
    #[error(transparent)]
    System(#[from] io::Error),
}

/// A snapshot that is being read.
pub(super) struct SnapshotReader<R> {
    reader: Reader,
    from: R,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads a snapshot from `from`. Errors call it `name`.
    pub(super) fn new(name: &str, from: R) -> SnapshotReader<R> {
        SnapshotReader { reader: Reader::new(name.to_owned()), from }
    }

    /// Returns the header.
    pub(super) fn header(&mut self) -> Result<Header, CopyError> {
        while self.reader.header()?.is_none() {
            self.read_more()?;
        }
        let header = self.reader.header()?.cloned();
        Ok(header.expect("there is a header"))
    }

    /// Reads more bytes. Fails at the end of the file, because the caller needs more.
    fn read_more(&mut self) -> Result<(), CopyError> {
        let mut bytes = vec![0; READ_BYTES];
        let length = self.from.read(&mut bytes)?;
        if length == 0 {
            let rest = std::mem::replace(&mut self.reader, Reader::new(String::new()));
            rest.finish()?;
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        bytes.truncate(length);
        self.reader.feed(bytes.into());
        Ok(())
    }

    /// Returns the objects that the snapshot has beside the store.
    pub(super) fn objects(mut self) -> Result<Vec<Address>, CopyError> {
        let mut found = SnapshotObjects::default();
        while !found.is_complete() {
            match self.reader.next_piece()? {
                Some(Piece::Machine(piece)) => found.add_piece(&piece),
                Some(Piece::Sessions(_)) => {}
                None if self.reader.is_whole() => break,
                None => self.read_more()?,
            }
        }
        Ok(found.objects)
    }

    /// Checks the whole snapshot, and returns its header.
    pub(super) fn verify(mut self) -> Result<Header, CopyError> {
        let header = self.header()?;
        self.for_each_piece(|_| Ok(())).map(|()| header)
    }

    /// Reads and checks the rest of the snapshot.
    pub(super) fn for_each_piece(
        mut self,
        mut each: impl FnMut(Piece) -> io::Result<()>,
    ) -> Result<(), CopyError> {
        loop {
            match self.reader.next_piece()? {
                Some(piece) => each(piece)?,
                None if self.reader.is_whole() => break,
                None => self.read_more()?,
            }
        }
        // Fails if there are more bytes after the end.
        self.reader.finish()?;
        Ok(())
    }

    /// Writes a copy for the new cluster to a directory. Syncs the file, but not its name. With `raised`, the
    /// new cluster continues at this index, and a key-value store has it as its revision.
    pub(super) fn copy(
        mut self,
        into: &Path,
        cluster_id: ClusterId,
        configuration: &Configuration,
        raised: Option<LogIndex>,
    ) -> Result<Header, CopyError> {
        let old = self.header()?;
        // The first log entry of the new cluster contains its members.
        let configuration_index = LogIndex(1);
        let configuration = configuration.clone();
        let index = raised.unwrap_or(old.index);
        let header = Header { cluster_id, index, configuration_index, configuration, ..old };
        let mut file = create(&into.join(SnapshotFile::Whole(header.index).file_name()))?;
        let mut writer = Writer::new(&header);
        let mut to_raise = raised;
        self.for_each_piece(|mut piece| {
            if let (Piece::Machine(state), Some(index)) = (&mut piece, to_raise)
                && !has_tokens(state)
            {
                // Only the first piece of the store has its revision.
                to_raise = None;
                *state = raise_revision(state, index).unwrap_or_else(|| state.clone());
            }
            writer.piece(&piece);
            if writer.ready() >= READ_BYTES { file.write_all(&writer.take()) } else { Ok(()) }
        })?;
        writer.finish();
        file.write_all(&writer.take())?;
        sync_all(&file)?;
        Ok(header)
    }
}
