//! The payload of a frame: a version byte, then records in postcard's encoding, one after the other.

use alloc::vec::Vec;

use super::Record;
use crate::encoding;
use crate::entry::{Command, Entry, Payload};

/// The version of the records' encoding. Adding kinds of record at the end of the enum does not change it.
pub(super) const RECORD_VERSION: u8 = 1;

/// The numbers of [`Record::Entry`] and [`Record::CommitHint`], by the order of the variants.
const ENTRY: u8 = 1;
const COMMIT_HINT: u8 = 4;

/// The number of [`Payload::Command`], and `None`.
const COMMAND_WITHOUT_SESSION: [u8; 2] = [2, 0];

/// Appends the encoding of a record.
#[inline]
pub(super) fn encode(record: &Record, to: &mut Vec<u8>) {
    // Nearly every frame has a hint.
    if let Record::CommitHint(index) = record {
        to.push(COMMIT_HINT);
        encoding::push_number(index.0, to);
    } else {
        *to = encoding::append(record, core::mem::take(to));
    }
}

/// Appends the encoding of a [`Record::Entry`] without a copy of the entry.
#[inline]
pub(super) fn encode_entry(entry: &Entry, to: &mut Vec<u8>) {
    to.push(ENTRY);
    let Payload::Command(Command { session: None, data }) = &entry.payload else {
        *to = encoding::append(entry, core::mem::take(to));
        return;
    };
    // The most common entry, as serde would encode it in several times as many instructions.
    encoding::push_number(entry.index.0, to);
    encoding::push_number(entry.term.0, to);
    to.extend_from_slice(&COMMAND_WITHOUT_SESSION);
    encoding::push_number(data.len() as u64, to);
    to.extend_from_slice(data);
}

/// How many bytes to reserve for a record. The estimate is rather too high than too low.
pub(super) fn size_hint(record: &Record) -> usize {
    match record {
        Record::Entry(entry) => entry.cost(),
        Record::HardState(_) | Record::Peer { .. } => 88,
        Record::Admitted | Record::CommitHint(_) => 16,
        Record::Snapshot { .. } => 24,
        Record::Level(_) | Record::Renewed(_) => 16,
        Record::Disks(disks) => 16 + 200 * disks.iter().count(),
        Record::Run(_) => 24,
    }
}

/// Why a payload cannot be read although its checksum is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PayloadError {
    Version(u8),
    Record,
}

/// Decodes a payload and passes each record to `each`.
pub(super) fn decode<E: From<PayloadError>>(
    payload: &[u8],
    mut each: impl FnMut(Record) -> Result<(), E>,
) -> Result<(), E> {
    let Some((&version, mut rest)) = payload.split_first() else { return Err(PayloadError::Record.into()) };
    if version != RECORD_VERSION {
        return Err(PayloadError::Version(version).into());
    }
    while !rest.is_empty() {
        let (record, after) = postcard::take_from_bytes(rest).map_err(|_| PayloadError::Record)?;
        rest = after;
        each(record)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogIndex, Term};

    #[test]
    fn a_hint_is_encoded_as_serde_does_it() {
        for index in [0, 127, 128, 1 << 35, u64::MAX] {
            let hint = Record::CommitHint(LogIndex(index));
            let mut encoded = alloc::vec![9];
            encode(&hint, &mut encoded);
            assert_eq!(encoded, encoding::append(&hint, alloc::vec![9]));
        }
    }

    #[test]
    fn an_entry_is_encoded_as_its_record() {
        let command =
            |length| Payload::Command(Command { session: None, data: alloc::vec![7; length].into() });
        for payload in [0, 1, 127, 128, 16_383, 16_384].map(command).into_iter().chain([Payload::Noop]) {
            for number in [0, 127, 128, 300, 1 << 35, u64::MAX] {
                let entry = Entry { index: LogIndex(number), term: Term(!number), payload: payload.clone() };
                let mut encoded = alloc::vec![9];
                encode_entry(&entry, &mut encoded);
                assert_eq!(encoded, encoding::append(&Record::Entry(entry), alloc::vec![9]));
            }
        }
    }
}
