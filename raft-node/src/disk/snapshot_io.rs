//! Creates, reads and removes snapshot files on a thread, so that the log does not wait for them.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use raft_common::system::threads::JobThread;
use raft_core::disk::{
    BackgroundError, BackgroundErrorKind, BackgroundOp, BackgroundOutcome, BackgroundSeq, FileName,
};
use raft_core::log::execute_log_read;
use raft_fork::File;
use raft_platform::fs::{FileExt as _, rename, sync_all, sync_data};
use raft_platform::permissions::create_with;

use super::data_dir::{DataDir, is_full};
use super::{Completion, open_files};

/// The thread `raft-snapshot`. Dropping it finishes all submitted operations.
pub(super) type SnapshotIoThread = JobThread<(BackgroundSeq, BackgroundOp)>;

pub(super) fn spawn(
    dir: Arc<DataDir>,
    completions: Arc<impl Fn(Completion) + Send + Sync + 'static>,
) -> io::Result<SnapshotIoThread> {
    SnapshotIoThread::spawn("raft-snapshot", move |queue| {
        let mut worker = SnapshotIoWorker { dir, open: None };
        for (seq, op) in queue {
            // Report a panic as a failure of this operation. Otherwise the node would wait forever.
            let run = catch_unwind(AssertUnwindSafe(|| worker.execute(&op)));
            let outcome = run.unwrap_or_else(|_| Err(worker.panic_error(&op)));
            completions(Completion::Background { seq, outcome });
        }
    })
}

struct SnapshotIoWorker {
    dir: Arc<DataDir>,
    /// The file that was used last.
    open: Option<OpenSnapshotFile>,
}

struct OpenSnapshotFile {
    name: FileName,
    file: File,
    length: u64,
}

impl SnapshotIoWorker {
    fn execute(&mut self, op: &BackgroundOp) -> BackgroundOutcome {
        let done = match op {
            BackgroundOp::Create { file } => self.create(file),
            BackgroundOp::Write { file, offset, data, sync } => self.write(file, *offset, data, *sync),
            BackgroundOp::Finish { file, length, name } => self.finish(file, *length, name),
            BackgroundOp::Read { file, offset, length } => {
                return self.read(file, *offset, *length).map_err(|error| self.error(op, &error));
            }
            BackgroundOp::Remove { file } => self.remove(file),
            BackgroundOp::Entries { .. } => {
                return execute_log_read(&*self.dir, op).unwrap_or_else(|| Ok(Bytes::new()));
            }
        };
        done.map(|()| Bytes::new()).map_err(|error| {
            // The file may be incomplete, so the next attempt opens it again.
            self.open = None;
            self.error(op, &error)
        })
    }

    fn create(&mut self, name: &FileName) -> io::Result<()> {
        self.open = None;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let file = create_with(&mut options, &self.dir.file(name))?;
        self.open = Some(OpenSnapshotFile { name: name.clone(), file, length: 0 });
        self.dir.sync_directory()
    }

    fn write(&mut self, name: &FileName, offset: u64, data: &[u8], sync: bool) -> io::Result<()> {
        let open = self.opened(name)?;
        if offset > open.length {
            return Err(beyond_the_end(offset, open.length));
        }
        open.file.write_all_at(data, offset)?;
        open.length = open.length.max(offset + data.len() as u64);
        if sync { sync_data(&open.file) } else { Ok(()) }
    }

    fn read(&mut self, name: &FileName, offset: u64, length: u32) -> io::Result<Bytes> {
        let open = self.opened(name)?;
        let length = u64::from(length).min(open.length.saturating_sub(offset));
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        open.file.read_exact_at(&mut bytes, offset)?;
        Ok(Bytes::from(bytes))
    }

    fn finish(&mut self, name: &FileName, length: u64, new_name: &FileName) -> io::Result<()> {
        let open = self.opened(name)?;
        if length > open.length {
            return Err(beyond_the_end(length, open.length));
        }
        open.file.set_len(length)?;
        sync_all(&open.file)?;
        self.open = None;
        rename(self.dir.file(name), self.dir.file(new_name))?;
        self.dir.sync_directory()
    }

    fn remove(&mut self, name: &FileName) -> io::Result<()> {
        self.open = None;
        open_files::remove(&self.dir, name)
    }

    fn opened(&mut self, name: &FileName) -> io::Result<&mut OpenSnapshotFile> {
        if self.open.as_ref().is_none_or(|open| open.name != *name) {
            let file = File::with(OpenOptions::new().read(true).write(true), self.dir.file(name))?;
            let length = file.metadata()?.len();
            self.open = Some(OpenSnapshotFile { name: name.clone(), file, length });
        }
        Ok(self.open.as_mut().expect("just opened"))
    }

    fn error(&self, op: &BackgroundOp, error: &io::Error) -> BackgroundError {
        let kind = match error.kind() {
            ErrorKind::NotFound => BackgroundErrorKind::NotFound,
            _ if is_full(error) => BackgroundErrorKind::NoRoom,
            _ => BackgroundErrorKind::Other,
        };
        let file = self.dir.file(op.file());
        BackgroundError { kind, reason: format!("cannot {} {}: {error}", verb(op), file.display()) }
    }

    fn panic_error(&mut self, op: &BackgroundOp) -> BackgroundError {
        self.open = None;
        self.error(op, &io::Error::other("the thread panicked (this is a bug)"))
    }
}

fn beyond_the_end(offset: u64, length: u64) -> io::Error {
    let reason = format!("byte {offset} is beyond its end, at {length}");
    io::Error::new(ErrorKind::InvalidInput, reason)
}

fn verb(op: &BackgroundOp) -> &'static str {
    match op {
        BackgroundOp::Create { .. } => "create",
        BackgroundOp::Write { .. } => "write to",
        BackgroundOp::Finish { .. } => "finish",
        BackgroundOp::Read { .. } | BackgroundOp::Entries { .. } => "read",
        BackgroundOp::Remove { .. } => "remove",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::os::unix::fs::symlink;
    use std::sync::mpsc;
    use std::time::Duration;

    use raft_core::disk::SnapshotFile;
    use raft_core::types::LogIndex;
    use tempfile::TempDir;

    const TIMEOUT: Duration = Duration::from_secs(20);

    struct Fixture {
        directory: TempDir,
        background_io: SnapshotIoThread,
        done: mpsc::Receiver<Completion>,
        last: u64,
    }

    impl Fixture {
        fn new() -> Fixture {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let dir = Arc::new(DataDir::open(directory.path()).expect("usable"));
            let (sender, done) = mpsc::channel();
            let report = Arc::new(move |completion| drop(sender.send(completion)));
            let background_io = spawn(dir, report).expect("a thread");
            Fixture { directory, background_io, done, last: 0 }
        }

        fn outcome(&mut self, op: BackgroundOp) -> BackgroundOutcome {
            self.last += 1;
            self.background_io.give((BackgroundSeq(self.last), op));
            match self.done.recv_timeout(TIMEOUT).expect("an answer") {
                Completion::Background { seq, outcome } => {
                    assert_eq!(seq, BackgroundSeq(self.last));
                    outcome
                }
                other => panic!("{other:?}"),
            }
        }

        fn read(&mut self, file: &str, offset: u64, length: u32) -> BackgroundOutcome {
            self.outcome(BackgroundOp::Read { file: file.to_owned(), offset, length })
        }
    }

    fn write(file: &str, offset: u64, data: &'static [u8]) -> BackgroundOp {
        BackgroundOp::Write { file: file.to_owned(), offset, data: Bytes::from_static(data), sync: true }
    }

    #[test]
    fn a_snapshot_is_written_read_and_removed() {
        let mut fixture = Fixture::new();
        let whole = SnapshotFile::Whole(LogIndex(7)).file_name();
        let part = SnapshotFile::Part(LogIndex(7)).file_name();
        for op in [
            BackgroundOp::Create { file: part.clone() },
            write(&part, 0, b"0123456789"),
            write(&part, 4, b"xyz"),
            BackgroundOp::Finish { file: part.clone(), length: 8, name: whole.clone() },
        ] {
            assert_eq!(fixture.outcome(op), Ok(Bytes::new()));
        }
        assert_eq!(fixture.read(&whole, 0, 100), Ok(Bytes::from_static(b"0123xyz7")));
        assert_eq!(fixture.read(&whole, 6, 1), Ok(Bytes::from_static(b"z")));
        assert_eq!(fixture.read(&whole, 9, 5), Ok(Bytes::new()), "behind its end");
        for _ in 0..2 {
            assert_eq!(fixture.outcome(BackgroundOp::Remove { file: whole.clone() }), Ok(Bytes::new()));
        }
        let gone = fixture.read(&whole, 0, 1).unwrap_err();
        assert_eq!(gone.kind, BackgroundErrorKind::NotFound);
        let path = fixture.directory.path().join(&whole);
        assert!(gone.reason.starts_with(&format!("cannot read {}: ", path.display())), "{gone}");
    }

    #[test]
    fn a_hole_and_a_missing_end_are_refused() {
        let mut fixture = Fixture::new();
        let part = SnapshotFile::Part(LogIndex(1)).file_name();
        assert_eq!(fixture.outcome(write(&part, 0, b"a")).unwrap_err().kind, BackgroundErrorKind::NotFound);
        assert_eq!(fixture.outcome(BackgroundOp::Create { file: part.clone() }), Ok(Bytes::new()));
        assert_eq!(fixture.outcome(write(&part, 1, b"a")).unwrap_err().kind, BackgroundErrorKind::Other);
        let finish = BackgroundOp::Finish { file: part.clone(), length: 1, name: "snapshot".to_owned() };
        assert_eq!(fixture.outcome(finish).unwrap_err().kind, BackgroundErrorKind::Other);
        assert_eq!(fixture.outcome(write(&part, 0, b"a")), Ok(Bytes::new()), "it goes on after a refusal");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
    fn a_full_disk_is_distinguished_from_other_failures() {
        let mut fixture = Fixture::new();
        let part = SnapshotFile::Part(LogIndex(1)).file_name();
        symlink("/dev/full", fixture.directory.path().join(&part)).expect("a link");
        let failure = fixture.outcome(write(&part, 0, b"a")).unwrap_err();
        assert_eq!(failure.kind, BackgroundErrorKind::NoRoom, "{failure}");
    }
}
