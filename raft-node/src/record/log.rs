//! Reads the log in a data directory, also while a node writes it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use raft_core::access::without_caller;
use raft_core::describe;
use raft_core::entry::{Entry, Payload};
use raft_core::log::{IDENTITY_FILE, Identity, LogOptions, Recovered, Recovery, recover};
use raft_core::types::{EntryId, LogIndex, Term};

use super::ReplayError;
use crate::disk::ReadOnlyDir;

/// How often an invalid log is read. A node may write to one file while another one is read.
const MAX_READ_ATTEMPTS: usize = 5;

/// The log in a data directory.
#[derive(Clone, Debug, Default)]
pub struct StoredLog {
    /// The last entry that the log no longer has, because a snapshot replaced it and all before it.
    pub base: EntryId,
    /// The entries after it. The last ones need not be committed.
    pub entries: Vec<Entry>,
}

impl StoredLog {
    /// Returns the index and term of each entry, and describes its content in one line. Long keys and values
    /// are shortened.
    pub fn described(&self) -> impl Iterator<Item = (LogIndex, Term, String)> {
        let before = std::iter::once(self.base.term).chain(self.entries.iter().map(|entry| entry.term));
        self.entries.iter().zip(before).map(|(entry, before)| {
            let own = match &entry.payload {
                Payload::Command(command) => describe::object_command(&without_caller(&command.data)),
                _ => None,
            };
            (entry.index, entry.term, own.unwrap_or_else(|| describe::entry(entry, before)))
        })
    }
}

/// Reads the log in a data directory, which is not modified. A node may be using the directory.
///
/// # Errors
/// When the directory is not a data directory, or its log is corrupt.
pub fn read_log(data_dir: &Path) -> Result<StoredLog, ReplayError> {
    let found = stored(data_dir)?;
    Ok(found.map(|found| StoredLog { base: found.base, entries: found.entries }).unwrap_or_default())
}

/// Returns everything that the log files contain, or `None` if they contain no log yet.
pub(super) fn stored(path: &Path) -> Result<Option<Box<Recovered>>, ReplayError> {
    let text = fs::read(path.join(IDENTITY_FILE)).map_err(|error| match error.kind() {
        ErrorKind::NotFound => ReplayError::Foreign { path: path.to_owned() },
        _ => ReplayError::Unreadable { path: path.join(IDENTITY_FILE), error },
    })?;
    let unusable = |reason: String| ReplayError::Log { path: path.to_owned(), reason };
    let identity =
        Identity::decode(&text).map_err(|error| unusable(format!("{IDENTITY_FILE} is {error}")))?;
    let read = || recover(&ReadOnlyDir::new(path), &identity.node_id, LogOptions::default());
    let mut found = read();
    for _ in 1..MAX_READ_ATTEMPTS {
        found = found.or_else(|_| read());
    }
    match found {
        Ok(Recovery::Found(found)) => Ok(Some(found)),
        Ok(Recovery::Empty) => Ok(None),
        Err(error) => Err(unusable(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_core::entry::Command;
    use raft_core::parts::Address;

    use super::*;

    #[test]
    fn commands_of_a_users_state_machine_are_shown() {
        let command = |data| Payload::Command(Command { session: None, data });
        let payloads = [
            Payload::Noop,
            Payload::Noop,
            command(Address::default_object("Tickets").unwrap().command(br#"{"seat":1}"#)),
            command(Bytes::from_static(b"\xff\x01\x02\0\0\0Tickets")),
        ];
        let entry = |(index, payload)| Entry { index: LogIndex(index), term: Term(3), payload };
        let base = EntryId { index: LogIndex(4), term: Term(2) };
        let log = StoredLog { base, entries: (5..).zip(payloads).map(entry).collect() };
        let described: Vec<String> = log.described().map(|(_, _, content)| content).collect();
        let expected = ["opens term 3", "empty", r#"command {"seat":1}"#, "switches Tickets to version 2"];
        assert_eq!(described, expected);
    }
}
