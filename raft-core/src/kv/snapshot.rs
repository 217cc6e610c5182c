//! Takes and restores snapshots of the store while it applies commands. Freezing the store copies nothing.
//!
//! ```text
//! first piece    version u8 · 0 u8 · revision, digest and number of keys (postcard)
//! other pieces   version u8 · 1 u8 · keys with their items, in the order of the keys (postcard)
//! ```
//!
//! From [`Level::TRANSACTIONS`](crate::types::Level::TRANSACTIONS) on, there are leases, and items have more
//! properties:
//!
//! ```text
//! first piece    version u8 · 2 u8 · the same, then the digest and number of leases
//! then           version u8 · 3 u8 · leases, in the order of their ids
//! other pieces   version u8 · 4 u8 · keys with their items, in the order of the keys
//! ```
//!
//! If a lease was made by a client with limits (`limits.rs`), there are pieces of another kind in place of
//! those with leases. Each lease is followed by the prefixes of the keys for which it was made.
//!
//! ```text
//! then           version u8 · 5 u8 · leases with their limits, in the order of their ids
//! ```

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::items::Items;
use super::lease::Leases;
use super::store::Store;
use super::stored::Stored;
use crate::encoding;
use crate::snapshot::{Discarded, Frozen, PIECE_BYTES, Wants};
use crate::state_machine::RestoreError;
use crate::types::LogIndex;

/// The version of the encoding: the first byte of every piece.
const VERSION: u8 = 1;

/// The second byte of a piece, which tells its content.
const HEAD: u8 = 0;
const ITEMS: u8 = 1;
const FULL_HEAD: u8 = 2;
const LEASES: u8 = 3;
const FULL_ITEMS: u8 = 4;
const LIMITED_LEASES: u8 = 5;

/// The maximum number of keys read in one call.
const LOOKS: usize = 4096;
/// The maximum number of keys freed with one event.
const FREED: usize = 1024;

/// The first piece of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    revision: LogIndex,
    /// The sum of the items' digests.
    digest: u64,
    keys: u64,
}

/// What follows the [`Head`] if there are leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LeasesHead {
    /// The sum of the leases' digests.
    digest: u64,
    leases: u64,
}

/// Raises the store's revision in the first piece of a snapshot, as if nothing had changed up to there. Each
/// key keeps its own revision. Returns `None` if it is not the first piece of a store.
#[must_use]
pub fn raise_revision(piece: &[u8], to: LogIndex) -> Option<Bytes> {
    let [VERSION, kind @ (HEAD | FULL_HEAD), head @ ..] = piece else { return None };
    let (head, rest) = postcard::take_from_bytes::<Head>(head).ok()?;
    let mut raised = encoding::append(&Head { revision: to, ..head }, [VERSION, *kind].to_vec());
    raised.extend_from_slice(rest);
    Some(raised.into())
}

/// The store's snapshots in progress.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    pub(super) taking: Option<Taking>,
    restoring: Option<Restoring>,
    discarded: Discarded<Items>,
    discarded_changes: Discarded<BTreeMap<Stored, Option<()>>>,
}

/// A snapshot that is being taken.
#[derive(Debug)]
pub(super) struct Taking {
    /// The first piece.
    head: Option<Bytes>,
    /// Whether the snapshot has leases and all properties of the items.
    is_full: bool,
    /// Whether a lease has limits.
    has_limits: bool,
    pub(super) items: Frozen<Stored, ()>,
    /// The unfinished piece; empty if none was begun.
    piece: Vec<u8>,
}

/// A snapshot that is being restored.
#[derive(Debug, Default)]
struct Restoring {
    head: Option<Head>,
    leases_head: Option<LeasesHead>,
    leases: Leases,
    items: Items,
    digest: u64,
    /// The size of the items in bytes.
    bytes: u64,
}

impl Snapshots {
    /// Frees some of the unneeded items. Called with every event.
    pub(super) fn free(&mut self) {
        self.discarded.free(FREED);
        self.discarded_changes.free(FREED);
    }

    pub(super) fn thaw(&mut self) {
        if let Some(taking) = self.taking.take() {
            self.discarded_changes.add(taking.items.into_rest());
        }
    }

    pub(super) fn abandon_restore(&mut self) {
        if let Some(restoring) = self.restoring.take() {
            self.discarded.add(restoring.items);
        }
    }

    pub(super) fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let restoring = self.restoring.get_or_insert_default();
        let before = restoring.items.len();
        let result = restoring.piece(piece);
        // An attempt to restore must not add items faster than those of the last one are freed.
        self.discarded.free(restoring.items.len() - before);
        if result.is_err() {
            self.abandon_restore();
        }
        result
    }
}

impl Store {
    pub(super) fn freeze_items(&mut self) {
        let head = Head { revision: self.revision, digest: self.items_digest, keys: self.items.len() as u64 };
        let is_full = self.has_transactions;
        let mut first = encoding::append(&head, [VERSION, if is_full { FULL_HEAD } else { HEAD }].to_vec());
        if is_full {
            let leases = LeasesHead { digest: self.leases.digest, leases: self.leases.all.len() as u64 };
            first = encoding::append(&leases, first);
        }
        let items = Frozen::new(&self.items);
        self.thaw_items();
        if is_full {
            self.leases.freeze();
        }
        let head = Some(first.into());
        let has_limits = self.leases.limited > 0;
        self.snapshots.taking = Some(Taking { head, is_full, has_limits, items, piece: Vec::new() });
    }

    pub(super) fn thaw_items(&mut self) {
        self.snapshots.thaw();
        self.leases.thaw();
    }

    pub(super) fn tell_piece(&mut self) -> Option<Bytes> {
        let Taking { head, is_full, has_limits, items, piece } = self.snapshots.taking.as_mut()?;
        if let Some(head) = head.take() {
            return Some(head);
        }
        let kind = if *has_limits { LIMITED_LEASES } else { LEASES };
        if let Some(leases) = self.leases.next_piece([VERSION, kind], *has_limits).filter(|_| *is_full) {
            return Some(leases);
        }
        let has_more = items.read(&self.items, LOOKS, |stored, ()| {
            if piece.is_empty() {
                *piece = Vec::with_capacity(PIECE_BYTES + 1024);
                piece.extend_from_slice(&[VERSION, if *is_full { FULL_ITEMS } else { ITEMS }]);
            }
            *piece = stored.encode(core::mem::take(piece), *is_full);
            if piece.len() >= PIECE_BYTES { Wants::Enough } else { Wants::More }
        });
        match (has_more, piece.len()) {
            (false, 0) => None,
            (true, length) if length < PIECE_BYTES => Some(Bytes::new()),
            _ => Some(core::mem::take(piece).into()),
        }
    }

    pub(super) fn finish_restore(&mut self) -> Result<(), RestoreError> {
        let restoring = self.snapshots.restoring.take().unwrap_or_default();
        if let Err(error) = restoring.check() {
            self.snapshots.discarded.add(restoring.items);
            return Err(error);
        }
        self.thaw_items();
        let Restoring { head, leases_head, leases, items, digest, bytes } = restoring;
        self.revision = head.map_or(LogIndex::ZERO, |head| head.revision);
        self.items_digest = digest;
        self.bytes = bytes;
        self.has_transactions = leases_head.is_some();
        self.leases.replace(leases);
        self.history.begin_at(self.revision);
        self.snapshots.discarded.add(core::mem::replace(&mut self.items, items));
        Ok(())
    }
}

impl Restoring {
    fn piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let unreadable = || RestoreError::new("a piece of the store cannot be read");
        let is_full = self.leases_head.is_some();
        match (piece, &self.head) {
            ([VERSION, HEAD, head @ ..], None) => {
                self.head = Some(postcard::from_bytes(head).map_err(|_| unreadable())?);
                Ok(())
            }
            ([VERSION, FULL_HEAD, heads @ ..], None) => {
                let (head, leases) = postcard::from_bytes(heads).map_err(|_| unreadable())?;
                (self.head, self.leases_head) = (Some(head), Some(leases));
                Ok(())
            }
            ([VERSION, kind @ (LEASES | LIMITED_LEASES), leases @ ..], Some(_))
                if is_full && self.items.is_empty() =>
            {
                self.leases.restore_piece(leases, *kind == LIMITED_LEASES).ok_or_else(unreadable)
            }
            ([VERSION, kind @ (ITEMS | FULL_ITEMS), items @ ..], Some(_))
                if is_full == (*kind == FULL_ITEMS) =>
            {
                let mut left = items;
                while !left.is_empty() {
                    let (stored, rest) = Stored::decode(left, is_full).ok_or_else(unreadable)?;
                    self.item(stored)?;
                    left = rest;
                }
                Ok(())
            }
            ([VERSION, ..], _) => Err(RestoreError::new("the pieces of the store are not in order")),
            _ => Err(RestoreError::new("a piece of the store is of another version")),
        }
    }

    fn item(&mut self, stored: Stored) -> Result<(), RestoreError> {
        if self.items.last().is_some_and(|last| *last >= stored) {
            return Err(RestoreError::new("the keys of the store are not in order"));
        }
        if let Some(lease) = stored.lease {
            if !self.leases.contains(lease) {
                return Err(RestoreError::new(alloc::format!("a key has lease {lease}, which is missing")));
            }
            self.leases.attach(lease, stored.shared_key());
        }
        self.digest = self.digest.wrapping_add(stored.digest());
        self.bytes += stored.len() as u64;
        self.items.insert(stored);
        Ok(())
    }

    /// Checks that the restored items are complete and undamaged. The digest reveals changes in memory.
    fn check(&self) -> Result<(), RestoreError> {
        let Some(head) = &self.head else {
            return Err(RestoreError::new("the first piece of the store is missing"));
        };
        let found = (self.items.len() as u64, self.digest);
        if found != (head.keys, head.digest) {
            let reason = alloc::format!(
                "{} keys with digest {:016x} were told of, and there are {} with {:016x}",
                head.keys,
                head.digest,
                found.0,
                found.1
            );
            return Err(RestoreError::new(reason));
        }
        let leases = LeasesHead { digest: self.leases.digest, leases: self.leases.all.len() as u64 };
        if leases != self.leases_head.clone().unwrap_or_default() {
            return Err(RestoreError::new("the leases of the store are not complete"));
        }
        Ok(())
    }
}

#[cfg(test)]
impl Store {
    /// A copy of the store, made with a snapshot.
    pub(super) fn copied(&mut self) -> Store {
        use crate::state_machine::StateMachine as _;
        let mut other = Store::new();
        self.freeze();
        while let Some(piece) = self.next_piece() {
            if !piece.is_empty() {
                other.restore_piece(&piece).expect("the store's own piece");
            }
        }
        other.restored().expect("all pieces");
        other
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;
    use alloc::vec;

    use proptest::prelude::*;

    use super::super::{Command, Key, Query, QueryAnswer, Value};
    use super::*;
    use crate::state_machine::{Committed, StateMachine};

    fn run(store: &mut Store, index: u64, command: &Command) {
        store.apply(&[Committed { index: LogIndex(index), command: &command.encode() }]);
    }

    fn set(key: &str, value: Vec<u8>) -> Command {
        Command::Set { key: Key::new(key).unwrap(), value: Value::Bytes(value.into()) }
    }

    fn delete(key: &str) -> Command {
        Command::Delete { key: Key::new(key).unwrap() }
    }

    /// The complete content of a store, as it answers a query.
    fn content(store: &Store) -> QueryAnswer {
        let list = Query::List { prefix: "".into(), after: None, limit: u32::MAX, values: true };
        QueryAnswer::decode(&store.query(&list.encode()))
    }

    /// The remaining pieces, without the empty ones.
    fn pieces(store: &mut Store) -> Vec<Bytes> {
        core::iter::from_fn(|| store.next_piece()).filter(|piece| !piece.is_empty()).collect()
    }

    fn restored(store: &mut Store, pieces: &[Bytes]) -> Result<(), RestoreError> {
        pieces.iter().try_for_each(|piece| store.restore_piece(piece))?;
        store.restored()
    }

    fn filled(keys: u64, value: usize) -> Store {
        let mut store = Store::new();
        (0..keys).for_each(|n| run(&mut store, n + 1, &set(&format!("{n:08}"), vec![n as u8; value])));
        store
    }

    #[test]
    fn a_store_comes_back_as_it_was() {
        for (keys, value) in [(0, 0), (1, 0), (1, 1 << 20), (7000, 10), (300, 1000), (3, 65_536)] {
            let mut store = filled(keys, value);
            store.freeze();
            let taken = pieces(&mut store);
            store.thaw();
            let mut other = filled(5, 5);
            restored(&mut other, &taken).unwrap();
            assert_eq!(
                (content(&other), other.digest()),
                (content(&store), store.digest()),
                "{keys} {value}"
            );
            assert_eq!(store.next_piece(), None);
            let data: usize = taken.iter().map(Bytes::len).sum();
            let most = PIECE_BYTES + Key::MAX_LEN + value + 64;
            assert!(taken.iter().all(|piece| piece.len() <= most), "{keys} {value}");
            assert!(taken.len() <= 2 + data / PIECE_BYTES, "{keys} {value}: {} pieces", taken.len());
        }
    }

    #[test]
    fn a_raised_revision_changes_no_key() {
        for has_transactions in [false, true] {
            let mut store = filled(3, 10);
            store.has_transactions = has_transactions;
            store.freeze();
            let mut taken = pieces(&mut store);
            let items = |store: &Store| match content(store) {
                QueryAnswer::Page(page) => (page.entries, page.revision),
                other => panic!("not a page: {other:?}"),
            };
            let (entries, revision) = items(&store);
            assert_eq!(revision, LogIndex(3));
            taken[0] = raise_revision(&taken[0], LogIndex(1 << 50)).unwrap();
            assert_eq!(raise_revision(&taken[1], LogIndex(1 << 50)), None);
            restored(&mut store, &taken).unwrap();
            assert_eq!(items(&store), (entries, LogIndex(1 << 50)));
            assert_eq!(store.oldest(), LogIndex(1 << 50));
        }
    }

    #[test]
    fn until_all_is_there_the_state_is_the_one_before() {
        let mut store = filled(2000, 100);
        store.freeze();
        let taken = pieces(&mut store);
        let mut other = filled(3, 3);
        let before = (content(&other), other.digest());
        for piece in &taken {
            other.restore_piece(piece).unwrap();
            assert_eq!((content(&other), other.digest()), before);
        }
        other.abandon_restore();
        assert_eq!(
            restored(&mut other, &taken[1..]).unwrap_err().to_string(),
            "the pieces of the store are not in order"
        );
        assert_eq!((content(&other), other.digest()), before);
        restored(&mut other, &taken).unwrap();
        assert_eq!(content(&other), content(&store));
    }

    #[test]
    fn pieces_that_make_no_store_are_refused_and_forgotten() {
        let mut store = filled(2000, 100);
        store.freeze();
        let taken = pieces(&mut store);
        let swapped = [taken[0].clone(), taken[2].clone(), taken[1].clone()];
        let short = &taken[..taken.len() - 1];
        let version = [Bytes::from_static(&[9, 0])];
        let mut cut = taken.clone();
        cut[1] = cut[1].slice(..cut[1].len() - 1);
        let mut flipped = taken.clone();
        let mut bytes = flipped[1].to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        flipped[1] = bytes.into();
        let cases: [(&[Bytes], &str); 8] = [
            (&[], "the first piece of the store is missing"),
            (&taken[1..], "the pieces of the store are not in order"),
            (&swapped, "the keys of the store are not in order"),
            (short, "2000 keys with digest"),
            (&version, "a piece of the store is of another version"),
            (&[Bytes::new()], "a piece of the store is of another version"),
            (&cut, "a piece of the store cannot be read"),
            (&flipped, "2000 keys with digest"),
        ];
        for (pieces, expected) in cases {
            let mut other = filled(3, 3);
            let before = content(&other);
            let reason = restored(&mut other, pieces).unwrap_err().to_string();
            assert!(reason.starts_with(expected), "{reason}");
            assert_eq!(content(&other), before);
            restored(&mut other, &taken).unwrap();
        }
        // Cut the piece at every place within an item.
        for missing in 1..113 {
            let mut other = Store::new();
            other.restore_piece(&taken[0]).unwrap();
            let cut = taken[1].slice(..taken[1].len() - missing);
            let reason = other.restore_piece(&cut).unwrap_err().to_string();
            assert_eq!(reason, "a piece of the store cannot be read", "{missing} bytes are missing");
        }
    }

    #[test]
    fn a_piece_ends_with_the_item_that_makes_it_long_enough() {
        let first = |value: usize| {
            let mut store = filled(2, value);
            store.freeze();
            pieces(&mut store)[1].len()
        };
        let lengths: Vec<usize> = (PIECE_BYTES - 40..PIECE_BYTES).map(first).collect();
        assert!(lengths.iter().all(|length| *length >= PIECE_BYTES), "{lengths:?}");
        assert!(lengths.contains(&PIECE_BYTES), "one item was just enough: {lengths:?}");
    }

    #[test]
    fn what_is_replaced_is_freed_bit_by_bit() {
        let mut store = filled(3000, 1);
        let mut empty = Store::new();
        empty.freeze();
        let nothing = pieces(&mut empty);
        restored(&mut store, &nothing).unwrap();
        let left = |store: &Store| store.snapshots.discarded.left();
        assert_eq!((store.digest(), left(&store)), (empty.digest(), 3000));
        store.time_is(crate::types::Time::ZERO);
        assert_eq!(left(&store), 3000 - FREED);
        store.time_is(crate::types::Time::ZERO);
        store.time_is(crate::types::Time::ZERO);
        assert_eq!(left(&store), 0);
    }

    #[test]
    fn what_was_restored_in_vain_is_freed_although_nothing_is_applied() {
        let mut from = filled(100, 1);
        let mut to = Store::new();
        from.freeze();
        for piece in pieces(&mut from) {
            to.restore_piece(&piece).expect("a good piece");
        }
        to.abandon_restore();
        assert_eq!(to.snapshots.discarded.left(), 100);
        to.time_is(crate::types::Time::ZERO);
        assert_eq!(to.snapshots.discarded.left(), 0);
    }

    #[test]
    fn a_freeze_that_nobody_finishes_is_thawed() {
        let mut store = filled(5000, 100);
        store.freeze();
        store.next_piece();
        store.next_piece();
        (0..5000).for_each(|n| run(&mut store, 6000 + n, &delete(&format!("{n:08}"))));
        store.thaw();
        assert!(store.snapshots.discarded_changes.left() > 4000);
        store.freeze();
        let mut other = filled(1, 1);
        restored(&mut other, &pieces(&mut store)).unwrap();
        assert_eq!((content(&other), other.digest()), (content(&store), store.digest()));
    }

    /// A call stays short even if many new keys lie between two old ones.
    #[test]
    fn a_piece_that_takes_long_to_find_comes_later() {
        let mut store = Store::new();
        run(&mut store, 1, &set("a", vec![1]));
        run(&mut store, 2, &set("z", vec![2]));
        store.freeze();
        (0..2 * LOOKS as u64).for_each(|n| run(&mut store, 3 + n, &set(&format!("m{n}"), vec![])));
        let lengths: Vec<usize> =
            core::iter::from_fn(|| store.next_piece()).map(|piece| piece.len()).collect();
        assert!(matches!(lengths[..], [_, 0, 0, 14]), "{lengths:?}");
    }

    #[derive(Clone, Debug)]
    enum Step {
        Set(u8, u16),
        Delete(u8),
        Piece,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (any::<u8>(), any::<u16>()).prop_map(|(key, length)| Step::Set(key, length)),
            any::<u8>().prop_map(Step::Delete),
            Just(Step::Piece),
        ]
    }

    fn apply(store: &mut Store, index: u64, step: &Step) {
        match step {
            Step::Set(key, length) => {
                run(store, index, &set(&format!("{key}"), vec![*key; usize::from(*length)]))
            }
            Step::Delete(key) => run(store, index, &delete(&format!("{key}"))),
            Step::Piece => {}
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn the_pieces_are_those_of_the_freeze_whatever_is_applied_meanwhile(
            before in proptest::collection::vec(step(), 0..60),
            after in proptest::collection::vec(step(), 0..60),
        ) {
            let mut store = Store::new();
            (1..).zip(&before).for_each(|(index, step)| apply(&mut store, index, step));
            store.freeze();
            let still = pieces(&mut store);
            let at_freeze = content(&store);
            let digest = store.digest();
            store.thaw();

            store.freeze();
            let mut taken = vec![];
            for (index, step) in (1000..).zip(&after) {
                apply(&mut store, index, step);
                if matches!(step, Step::Piece) {
                    taken.extend(store.next_piece().filter(|piece| !piece.is_empty()));
                }
            }
            taken.extend(pieces(&mut store));
            prop_assert_eq!(&taken, &still);
            restored(&mut store, &taken).unwrap();
            prop_assert_eq!((content(&store), store.digest()), (at_freeze, digest));
        }
    }
}
