//! The object's side of outcome records (`raft-core/src/parts/outcome_records.rs`). The leader draws a random
//! number for each command, so replicas agree only if all get the same complete record.

use bytes::Bytes;
use raft_core::access::machine_command;
use raft_core::entry::{Entry, Payload};
use raft_core::types::LogIndex;

use super::counting_object::word;
use crate::rng::SeededRng;

pub(super) const DIRECT: u8 = 0;
pub(super) const COMMIT: u8 = 2;
pub(super) const PREPARE_STATEMENTS: u8 = 3;

const RECORDS_TAG: u8 = 6;
const FRAGMENT_TAG: u8 = 8;

/// A request of the replica.
pub(super) struct Request<'a> {
    pub(super) step: u8,
    pub(super) is_upgrade: bool,
    pub(super) record: &'a [u8],
    pub(super) command: &'a [u8],
}

impl Request<'_> {
    pub(super) fn decode(bytes: &[u8]) -> Request<'_> {
        let ([step, is_upgrade, length @ ..], rest) =
            bytes.split_first_chunk::<6>().expect("it has a header");
        let (record, command) = rest.split_at(u32::from_le_bytes(*length) as usize);
        Request { step: *step, is_upgrade: *is_upgrade == 1, record, command }
    }
}

/// The record of a command that follows `count` others. It begins with the random number.
pub(super) fn record(random: u64, count: u64) -> Bytes {
    let mut rng = SeededRng::new(random);
    let padding = (0..random % 16).map(|_| rng.next());
    [random, count].into_iter().chain(padding).flat_map(u64::to_le_bytes).collect()
}

/// Whether an entry is a fragment of a split record, other than the first.
pub(crate) fn is_later_fragment(entry: &Entry) -> bool {
    let Payload::Command(command) = &entry.payload else { return false };
    let command = machine_command(&command.data).unwrap_or_default();
    matches!(&command[..], [0xff, FRAGMENT_TAG, name, rest @ ..] if word(rest, usize::from(*name)) > Some(0))
}

/// The first command of an object's last batch whose records are complete in a log.
pub(crate) fn last_recorded_batch<'a>(log: impl Iterator<Item = &'a Entry>, name: &str) -> LogIndex {
    let prefix = |tag| [&[0xff, tag, name.len() as u8], name.as_bytes()].concat();
    let mut begun = None;
    let mut complete = None;
    for entry in log {
        let Payload::Command(command) = &entry.payload else { continue };
        let command = machine_command(&command.data).unwrap_or_default();
        if let Some(records) = command.strip_prefix(&prefix(RECORDS_TAG)[..]) {
            complete = word(records, 0);
        } else if let Some(fragment) = command.strip_prefix(&prefix(FRAGMENT_TAG)[..]) {
            let offset = word(fragment, 0).expect("it has a header");
            if offset == 0 {
                begun = word(fragment, 16);
            }
            if Some(offset + fragment.len() as u64 - 16) == word(fragment, 8) {
                complete = begun;
            }
        }
    }
    LogIndex(complete.unwrap_or_default())
}
