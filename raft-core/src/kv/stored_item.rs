//! The store keeps a key and its value as the command that set them, in the encoding of the log.
//!
//! Each command in the log has its own allocation, which the store shares. So no value is copied, however
//! often it is returned. Items are ordered by their keys.
//!
//! ```text
//! command                     version u8 · kind u8 · key · value      (postcard)
//! in a snapshot                                       key · value · revision
//! … from Level::TRANSACTIONS on                       key · value · revision · created · version · lease
//! ```

use alloc::vec::Vec;
use core::cmp::Ordering;

use bytes::Bytes;
use serde::Deserialize;

use super::command::{Excerpt, SET_HEAD, VERSION};
use super::keys::KeyValue;
use super::lease::LeaseId;
use super::operation::WrittenKey;
use super::value::{Item, Key, Value};
use crate::types::LogIndex;
use crate::{encoding, hash};

/// The most bytes that an item's revision, creation, version and lease take in a snapshot.
const MAX_NUMBERS_BYTES: usize = 41;

/// A decoded [`super::Command`] that borrows its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum CommandRef<'a> {
    Set { key: &'a [u8], value: ValueRef<'a> },
    Delete { key: &'a [u8] },
}

/// A decoded [`Value`] that borrows its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum ValueRef<'a> {
    Json(&'a [u8]),
    Bytes(&'a [u8]),
}

impl<'a> CommandRef<'a> {
    /// Decodes a command. Accepts the same bytes as [`super::Command::decode`].
    pub(super) fn decode(command: &'a [u8]) -> Option<CommandRef<'a>> {
        let read: CommandRef<'a> = encoding::decode(command.strip_prefix(&[VERSION])?)?;
        let (CommandRef::Set { key, .. } | CommandRef::Delete { key }) = read;
        // The first check is much faster for a short key.
        let is_text = key.is_ascii() || core::str::from_utf8(key).is_ok();
        (is_text && Key::is_valid_length(key.len())).then_some(read)
    }
}

impl<'a> From<&'a Value> for ValueRef<'a> {
    fn from(value: &'a Value) -> ValueRef<'a> {
        match value {
            Value::Json(data) => ValueRef::Json(data),
            Value::Bytes(data) => ValueRef::Bytes(data),
        }
    }
}

impl ValueRef<'_> {
    fn len(self) -> usize {
        let (ValueRef::Json(data) | ValueRef::Bytes(data)) = self;
        data.len()
    }
}

/// A key, its value, and how it was set. Compared by the key alone.
#[derive(Clone, Debug)]
pub(super) struct StoredItem {
    /// A command that sets the key, encoded exactly as [`super::Command::encode`] does it. Snapshots contain
    /// these bytes unchanged and must be the same on every server.
    command: Bytes,
    /// The log index at which the key was set.
    pub(super) revision: LogIndex,
    /// The log index at which it was created. Below [`crate::types::Level::TRANSACTIONS`], each change counts
    /// as its creation.
    pub(super) created: LogIndex,
    /// How often it was set since it was created.
    pub(super) version: u64,
    pub(super) lease: Option<LeaseId>,
}

impl StoredItem {
    /// Creates an item from an encoded command and its decoded parts.
    pub(super) fn new(command: &Bytes, key: &[u8], value: ValueRef<'_>, revision: LogIndex) -> StoredItem {
        // postcard also accepts numbers that are encoded in more bytes than needed. A command is longer than
        // `shortest` only if it has such numbers.
        let lengths = length_of(key.len()) + length_of(value.len());
        let shortest = SET_HEAD.len() + lengths + key.len() + 1 + value.len();
        if command.len() != shortest {
            return StoredItem::of(key, value, revision);
        }
        StoredItem { command: command.clone(), revision, created: revision, version: 1, lease: None }
    }

    /// Creates an item from a key and a value that no command of their own has set.
    pub(super) fn of(key: &[u8], value: ValueRef<'_>, revision: LogIndex) -> StoredItem {
        let (kind, data) = match value {
            ValueRef::Json(data) => (0, data),
            ValueRef::Bytes(data) => (1, data),
        };
        let mut command = Vec::with_capacity(SET_HEAD.len() + key.len() + data.len() + 8);
        command.extend_from_slice(&SET_HEAD);
        command = encoding::append(&key.len(), command);
        command.extend_from_slice(key);
        command.push(kind);
        command = encoding::append(&data.len(), command);
        command.extend_from_slice(data);
        StoredItem { command: command.into(), revision, created: revision, version: 1, lease: None }
    }

    /// The key's bytes, in memory that this item shares.
    pub(super) fn shared_key(&self) -> Bytes {
        self.command.slice_ref(self.key())
    }

    /// The length of key and value.
    pub(super) fn len(&self) -> usize {
        self.command.len()
    }

    pub(super) fn written(&self) -> WrittenKey {
        WrittenKey { created: self.created, version: self.version, lease: self.lease }
    }

    /// All that a client may know of the key, except its value.
    pub(super) fn without_value(&self) -> KeyValue {
        let StoredItem { revision, created, version, lease, .. } = *self;
        KeyValue { key: self.shared_key(), value: None, revision, created, version, lease }
    }

    pub(super) fn key_value(&self) -> KeyValue {
        KeyValue { value: Some(self.item().value), ..self.without_value() }
    }

    /// The key's bytes.
    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        let (length, rest) = number(&self.command[SET_HEAD.len()..]);
        &rest[..length]
    }

    /// The key, if it is text. Transactions may set keys that are not.
    pub(super) fn text_key(&self) -> Option<Key> {
        core::str::from_utf8(self.key()).ok().and_then(|text| Key::new(text).ok())
    }

    /// The value's kind and its bytes.
    fn value(&self) -> (u8, &[u8]) {
        let (length, rest) = number(&self.command[SET_HEAD.len()..]);
        let rest = &rest[length..];
        (rest[0], number(&rest[1..]).1)
    }

    /// The length of the value in bytes.
    pub(super) fn value_len(&self) -> usize {
        self.value().1.len()
    }

    /// Returns the value and its revision without copying the value.
    pub(super) fn item(&self) -> Item {
        let (kind, data) = self.value();
        let data = self.command.slice_ref(data);
        let value = if kind == 0 { Value::Json(data) } else { Value::Bytes(data) };
        Item { value, revision: self.revision }
    }

    /// Returns the first `max` bytes of the value without copying them.
    pub(super) fn excerpt(&self, max: usize) -> Excerpt {
        let Item { value, revision } = self.item();
        let length = value.len() as u64;
        let start = match value {
            Value::Json(data) => Value::Json(data.slice(..max.min(data.len()))),
            Value::Bytes(data) => Value::Bytes(data.slice(..max.min(data.len()))),
        };
        Excerpt { start, length, revision, version: self.version, lease: self.lease }
    }

    /// A hash of the item. Logs of the first level store digests of only key, value and revision, so the hash
    /// of such an item must not change.
    pub(super) fn digest(&self) -> u64 {
        let (kind, data) = self.value();
        let key = hash::of_bytes(self.key());
        let data = hash::of_bytes(data);
        let item = hash::of_words([key, u64::from(kind), data, self.revision.0]);
        if (self.created, self.version, self.lease) == (self.revision, 1, None) {
            return item;
        }
        let lease = self.lease.map_or(0, |lease| lease.0);
        hash::of_words([item, self.created.0, self.version, lease])
    }

    /// Appends the item's encoding in a snapshot. `is_full` chooses the one of
    /// [`crate::types::Level::TRANSACTIONS`].
    pub(super) fn encode(&self, mut out: Vec<u8>, is_full: bool) -> Vec<u8> {
        // Otherwise a large value would fill `out` exactly, and be copied again to append the numbers.
        out.reserve(self.command.len() + MAX_NUMBERS_BYTES);
        out.extend_from_slice(&self.command[SET_HEAD.len()..]);
        out = encoding::append(&self.revision, out);
        if is_full { encoding::append(&(self.created, self.version, self.lease), out) } else { out }
    }

    /// Decodes the next item of a snapshot's piece. Returns the item and the remaining bytes.
    pub(super) fn decode(piece: &[u8], is_full: bool) -> Option<(StoredItem, &[u8])> {
        let ((key, value), rest) = postcard::take_from_bytes::<(&[u8], ValueRef<'_>)>(piece).ok()?;
        let (revision, rest) = postcard::take_from_bytes(rest).ok()?;
        if !Key::is_valid_length(key.len()) || !is_full && core::str::from_utf8(key).is_err() {
            return None;
        }
        // postcard also accepts numbers that are encoded in more bytes than needed, so encode them again.
        let stored = StoredItem::of(key, value, revision);
        if !is_full {
            return Some((stored, rest));
        }
        let ((created, version, lease), rest) = postcard::take_from_bytes(rest).ok()?;
        Some((StoredItem { created, version, lease, ..stored }, rest))
    }

    /// This item with another value, as if memory had been corrupted.
    #[cfg(test)]
    pub(super) fn damaged(&self, item: Item) -> StoredItem {
        StoredItem {
            revision: item.revision,
            ..StoredItem::of(self.key(), (&item.value).into(), self.revision)
        }
    }
}

/// Decodes a number at the start of `bytes`, seven bits in each byte. Returns it and the remaining bytes.
#[inline]
fn number(bytes: &[u8]) -> (usize, &[u8]) {
    if let [short @ 0..0x80, rest @ ..] = bytes {
        return (usize::from(*short), rest);
    }
    let mut number = 0;
    for (position, byte) in bytes.iter().enumerate() {
        number |= usize::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            return (number, &bytes[position + 1..]);
        }
    }
    unreachable!("what is stored was read before")
}

/// The length of a number's encoding in bytes.
fn length_of(number: usize) -> usize {
    (number.max(1).ilog2() / 7) as usize + 1
}

impl PartialEq for StoredItem {
    fn eq(&self, other: &StoredItem) -> bool {
        self.key() == other.key()
    }
}

impl Eq for StoredItem {}

impl PartialOrd for StoredItem {
    fn partial_cmp(&self, other: &StoredItem) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for StoredItem {
    #[inline]
    fn cmp(&self, other: &StoredItem) -> Ordering {
        self.key().cmp(other.key())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use proptest::prelude::*;

    use super::super::Command;
    use super::*;

    fn stored(command: &Bytes, revision: u64) -> Option<StoredItem> {
        match CommandRef::decode(command)? {
            CommandRef::Set { key, value } => Some(StoredItem::new(command, key, value, LogIndex(revision))),
            CommandRef::Delete { .. } => None,
        }
    }

    fn set(key: &str, value: Value) -> Command {
        Command::Set { key: Key::new(key).unwrap(), value }
    }

    #[test]
    fn a_stored_item_shares_the_memory_of_the_command() {
        let command = set("key", Value::Bytes(vec![7; 300].into())).encode();
        let stored = stored(&command, 1).unwrap();
        assert_eq!(stored.command.as_ptr(), command.as_ptr());
        let Value::Bytes(data) = stored.item().value else { panic!("another kind") };
        assert!(command.as_ptr_range().contains(&data.as_ptr()));
    }

    /// postcard also reads numbers that are encoded in more bytes than needed.
    #[test]
    fn a_non_canonical_encoding_is_stored_like_any_other() {
        let short = set("key", Value::Json(Bytes::from_static(b"17"))).encode();
        let at = |position: usize| {
            let mut long = short.to_vec();
            long[position] |= 0x80;
            long.insert(position + 1, 0);
            Bytes::from(long)
        };
        // The positions of the kind, the key's length, the value's kind and its length.
        for position in [1, 2, 6, 7] {
            let long = at(position);
            assert_eq!(Command::decode(&long), Command::decode(&short), "at {position}");
            assert_eq!(stored(&long, 1).unwrap().command, short, "at {position}");
            let encoded = [&long[2..], &[1]].concat();
            if position > 1 {
                assert_eq!(StoredItem::decode(&encoded, false).unwrap().0.command, short, "at {position}");
            }
        }
    }

    #[test]
    fn lengths_of_numbers() {
        for (number, length) in [(0, 1), (1, 1), (127, 1), (128, 2), (16_383, 2), (16_384, 3), (1 << 20, 3)] {
            assert_eq!(length_of(number), length, "{number}");
            let written = encoding::append(&number, vec![]);
            assert_eq!((written.len(), super::number(&written)), (length, (number, &[][..])));
        }
    }

    #[test]
    fn the_key_of_a_command_must_be_text() {
        let delete = |key: [u8; 2]| CommandRef::decode(&[VERSION, 1, 2, key[0], key[1]]).is_some();
        assert!(delete(*b"ab") && delete([0xc3, 0xa9]));
        assert!(!delete([b'a', 0xff]) && !delete([0xa9, 0xc3]));
    }

    proptest! {
        #[test]
        fn a_stored_item_matches_its_command(
            key in "[a-z\u{e9}\u{20ac}]{1,200}",
            data in proptest::collection::vec(any::<u8>(), 0..20_000),
            is_json in any::<bool>(),
            revision in any::<u64>(),
            other in "[a-z\u{e9}\u{20ac}]{1,4}",
        ) {
            let value = if is_json { Value::Json(data.into()) } else { Value::Bytes(data.into()) };
            let command = set(&key, value.clone()).encode();
            let one = stored(&command, revision).unwrap();
            let item = Item { value, revision: LogIndex(revision) };
            prop_assert_eq!((one.key(), one.item()), (key.as_bytes(), item.clone()));
            let same = StoredItem::of(key.as_bytes(), (&item.value).into(), item.revision);
            prop_assert_eq!(&same.command, &command);
            // The encoding equals that of the plain types.
            let encoded = one.encode(vec![], false);
            prop_assert_eq!(&encoded, &encoding::append(&(Key::new(&key).unwrap(), item), vec![]));
            let (again, rest) = StoredItem::decode(&encoded, false).unwrap();
            prop_assert_eq!((&again.command, again.revision, rest.len()), (&one.command, one.revision, 0));
            let another = stored(&set(&other, Value::Json(Bytes::new())).encode(), 1).unwrap();
            prop_assert_eq!(one.cmp(&another), key.cmp(&other));
        }

        #[test]
        fn arbitrary_bytes_are_parsed_as_a_command_or_rejected(
            bytes in proptest::collection::vec(0..5_u8, 0..12),
        ) {
            let plain = Command::decode(&bytes).and_then(|command| match command {
                Command::Set { key, .. } | Command::Delete { key } => Some(key.as_str().as_bytes().to_vec()),
                _ => None,
            });
            let read = CommandRef::decode(&bytes).map(|read| match read {
                CommandRef::Set { key, .. } | CommandRef::Delete { key } => key.to_vec(),
            });
            prop_assert_eq!(plain, read);
            if let Some(one) = stored(&bytes.clone().into(), 1) {
                prop_assert!(!one.key().is_empty());
            }
        }
    }
}
