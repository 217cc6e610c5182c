//! The store: an ordered map that only commands change.

use alloc::vec::Vec;
use core::any::Any;
use core::ops::Bound;

use bytes::Bytes;

use super::command::{Answer, Command, ExcerptPage, LeaseInfo, ListPage, Query, QueryAnswer};
use super::history::{Change, ChangeHistory};
use super::items::Items;
use super::keys::Keys;
use super::lease::{LeaseId, Leases};
use super::lease_ids::LeaseIds;
use super::operation::WrittenKey;
use super::request::Request;
use super::snapshot::StoreSnapshots;
use super::stored_item::{CommandRef, StoredItem};
use super::transaction_execution::MissingKey;
use super::value::Key;
use super::{lease_permissions, min_version};
use crate::hash;
use crate::state_machine::{Committed, RestoreError, StateMachine};
use crate::types::{Level, LogIndex, Time};

/// Keys and values, with the log index at which each key last changed.
#[derive(Debug, Default)]
pub struct Store {
    pub(super) items: Items,
    pub(super) revision: LogIndex,
    /// The wrapping sum of the digests of all items. When an item is replaced or removed, the store computes
    /// the item's digest again and subtracts it. If a bit of the item has flipped in memory, this digest
    /// differs from the one that was added, and the sum stays wrong. So the sum reveals the corruption.
    pub(super) items_digest: u64,
    /// The size of all items in bytes.
    pub(super) bytes: u64,
    pub(super) leases: Leases,
    /// Whether the cluster runs at [`Level::TRANSACTIONS`] or above. Until then, each change of a key
    /// counts as its creation, as if the key had been new.
    pub(super) has_transactions: bool,
    /// Whether the cluster runs at [`Level::RIGHTS`] or above.
    pub(super) has_requests: bool,
    /// The revision of the last compaction; zero if there was none.
    pub(super) compacted: LogIndex,
    /// Other servers may lack the changes up to this revision, because their snapshots did not have them.
    pub(super) shared_after: LogIndex,
    pub(super) history: ChangeHistory,
    pub(super) snapshots: StoreSnapshots,
}

impl Store {
    /// A page of a listing ends once its keys and values have this many bytes, whatever its limit.
    pub const PAGE_BYTES: usize = 8 << 20;

    /// An empty store.
    #[must_use]
    pub fn new() -> Store {
        Store::default()
    }

    /// An empty store that remembers so many bytes of changes instead of 64 MiB, but at least 4 MiB.
    #[must_use]
    pub fn with_history(bytes: usize) -> Store {
        Store { history: ChangeHistory::new(bytes), ..Store::default() }
    }

    /// The log index at which the store last changed; zero if it never did.
    #[must_use]
    pub fn revision(&self) -> LogIndex {
        self.revision
    }

    /// A new watch can get all changes after this revision.
    #[must_use]
    pub fn oldest(&self) -> LogIndex {
        self.history.begins().max(LogIndex(self.compacted.0.saturating_sub(1)))
    }

    /// The store knows all changes after this revision, even if they were compacted.
    #[must_use]
    pub fn remembers_after(&self) -> LogIndex {
        self.history.begins()
    }

    /// The changes after a revision that the store still knows, in their order.
    pub fn changes_after(&self, revision: LogIndex) -> impl Iterator<Item = &Change> {
        self.history.after(revision)
    }

    fn apply_one(&mut self, index: LogIndex, command: &Bytes) -> Bytes {
        let answer = match CommandRef::decode(command) {
            Some(CommandRef::Set { key, value }) => {
                let written = self.put(StoredItem::new(command, key, value, index));
                if self.has_transactions { Answer::Written(written) } else { Answer::Set }
            }
            Some(CommandRef::Delete { key }) => Answer::Deleted(self.delete(index, key).is_some()),
            None => return self.apply_later_command(index, command),
        };
        answer.encode()
    }

    /// Applies a command that needs [`Level::TRANSACTIONS`] or more.
    fn apply_later_command(&mut self, index: LogIndex, command: &Bytes) -> Bytes {
        let (limits, inner) = lease_permissions::split(command);
        if let Some(request) = Request::decode(&inner).filter(|_| self.has_requests) {
            return self.apply_request(index, request, limits).encode();
        }
        let answer = match Command::decode(&inner).filter(|_| self.has_transactions) {
            Some(Command::Transact(transaction)) => {
                self.transact(index, &transaction, limits.as_ref(), MissingKey::IsCreated)
            }
            Some(Command::Grant { lease, ttl_ms }) => self.grant(index, lease, ttl_ms, limits),
            Some(Command::Keep { lease }) => match self.keep(index, lease, limits.as_ref()) {
                Ok(ttl_ms) => Answer::Leased { lease, ttl_ms },
                Err(refusal) => Answer::Refused(refusal),
            },
            Some(Command::Revoke { lease }) => self.revoke(index, lease, limits.as_ref()),
            Some(Command::Expire { leases }) => self.expire(index, &leases),
            Some(Command::Set { .. } | Command::Delete { .. }) | None => Answer::Unreadable,
        };
        debug_assert!(min_version::of_answer(&answer) <= self.level_of(command), "{answer:?} needs a level");
        answer.encode()
    }

    pub(super) fn answer(&self, query: Query) -> QueryAnswer {
        match query {
            Query::Get { key } => {
                QueryAnswer::Item(self.stored(key.as_str().as_bytes()).map(StoredItem::item))
            }
            Query::GetShort { key, most } => match self.stored(key.as_str().as_bytes()).map(StoredItem::item)
            {
                Some(item) if item.value.len() > most as usize => QueryAnswer::Long,
                item => QueryAnswer::Item(item),
            },
            Query::List { prefix, after, limit, values } => {
                QueryAnswer::Page(self.list(&prefix, after.as_deref(), limit, values))
            }
            Query::Excerpts { prefix, after, limit, most } => {
                QueryAnswer::Excerpts(self.excerpts(&prefix, after.as_deref(), limit, most))
            }
            Query::Range { listing, revision } => QueryAnswer::Listed(self.listing_at(&listing, revision)),
            Query::Changes { keys, after, previous } => self.changes(&keys, after, previous),
            Query::Leases { after, limit, keys } => QueryAnswer::Leases(self.leases(after, limit, keys)),
        }
    }

    /// Writes an item whose revision is the current log index.
    pub(super) fn put(&mut self, mut stored: StoredItem) -> WrittenKey {
        let index = stored.revision;
        let before = self.items.get_mut(stored.key()).map(|place| {
            if self.has_transactions {
                (stored.created, stored.version) = (place.created, place.version + 1);
            }
            core::mem::replace(place, stored.clone())
        });
        match &before {
            Some(before) => self.left(before),
            None => {
                self.save(&stored, None);
                self.items.insert(stored.clone());
            }
        }
        let written = stored.written();
        self.bytes += stored.len() as u64;
        if let Some(lease) = stored.lease {
            self.leases.attach(lease, stored.shared_key());
        }
        self.detach(before.as_ref(), stored.lease);
        self.note(Change::new(index, before, Some(stored)));
        written
    }

    /// Removes a key. Returns its item if it existed.
    pub(super) fn delete(&mut self, index: LogIndex, key: &[u8]) -> Option<StoredItem> {
        let removed = self.items.remove(key)?;
        self.left(&removed);
        self.detach(Some(&removed), None);
        self.note(Change::new(index, Some(removed.clone()), None));
        Some(removed)
    }

    fn note(&mut self, change: Change) {
        self.revision = change.revision();
        self.items_digest = self.items_digest.wrapping_add(change.digest());
        self.history.add(change);
    }

    /// Accounts for an item that is not in the map any more.
    fn left(&mut self, removed: &StoredItem) {
        self.bytes -= removed.len() as u64;
        self.save(removed, Some(&()));
    }

    /// Removes the key of an old item from its lease, unless the new item has the same one.
    fn detach(&mut self, before: Option<&StoredItem>, lease: Option<LeaseId>) {
        if let Some(before) = before
            && let Some(old) = before.lease.filter(|old| lease != Some(*old))
        {
            self.leases.detach(old, before.shared_key());
        }
    }

    /// Saves an item before it changes, for a snapshot that is being taken.
    fn save(&mut self, stored: &StoredItem, value: Option<&()>) {
        if let Some(taking) = &mut self.snapshots.taking {
            taking.items.save(stored, value);
        }
    }

    fn leases(&self, after: LeaseId, limit: u32, keys: bool) -> Vec<LeaseInfo> {
        let leases = self.leases.all.range((Bound::Excluded(after), Bound::Unbounded)).take(limit as usize);
        leases
            .map(|(id, lease)| LeaseInfo {
                lease: *id,
                ttl_ms: lease.ttl_ms,
                remaining_ms: self.leases.remaining(*id).as_millis() as u64,
                keys: if keys { self.leases.keys_of(*id).cloned().collect() } else { Vec::new() },
            })
            .collect()
    }

    fn changes(&self, keys: &Keys, after: LogIndex, previous: bool) -> QueryAnswer {
        let oldest = self.oldest();
        if after < oldest {
            return QueryAnswer::Compacted { oldest };
        }
        QueryAnswer::Changes(self.history.page(keys, after, Self::PAGE_BYTES, previous, self.revision))
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: u32, values: bool) -> ListPage {
        let (entries, more) = self.page(prefix, after, limit, |stored| {
            let item = values.then(|| stored.item());
            (item.as_ref().map_or(0, |item| item.value.len()), item)
        });
        ListPage { entries, more, revision: self.revision, keys: self.items.len() as u64 }
    }

    fn excerpts(&self, prefix: &str, after: Option<&str>, limit: u32, most: u32) -> ExcerptPage {
        let (entries, more) = self.page(prefix, after, limit, |stored| {
            let excerpt = stored.excerpt(most as usize);
            (excerpt.start.len(), excerpt)
        });
        ExcerptPage { entries, more, revision: self.revision }
    }

    /// Returns a page of the keys that are text, and whether more follow. `show` turns an item into the
    /// page's entry and returns the entry's size in bytes.
    fn page<T>(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
        show: impl Fn(&StoredItem) -> (usize, T),
    ) -> (Vec<(Key, T)>, bool) {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after.as_bytes()),
            _ => Bound::Included(prefix.as_bytes()),
        };
        let mut entries = Vec::new();
        let mut bytes = 0;
        for stored in self.items.range((start, Bound::Unbounded)) {
            if !stored.key().starts_with(prefix.as_bytes()) {
                break;
            }
            let Some(key) = stored.text_key() else { continue };
            if entries.len() as u64 >= u64::from(limit) || bytes >= Self::PAGE_BYTES {
                return (entries, true);
            }
            let (size, shown) = show(stored);
            bytes += key.as_str().len() + size;
            entries.push((key, shown));
        }
        (entries, false)
    }
}

impl StateMachine for Store {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        batch.iter().map(|one| self.apply_one(one.index, one.command)).collect()
    }

    fn query(&self, query: &Bytes) -> Bytes {
        if let Some(request) = Request::decode(query) {
            return self.read_request(request).encode();
        }
        Query::decode(query).map_or(QueryAnswer::Unreadable, |query| self.answer(query)).encode()
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    fn level_of(&self, command: &Bytes) -> Level {
        min_version::of_encoded(command)
    }

    fn is_repeatable(&self, command: &Bytes) -> bool {
        Command::decode(command).is_some_and(|command| command.is_repeatable())
            || Request::decode(command).is_some_and(|request| request.is_repeatable())
    }

    fn level_raised(&mut self, level: Level) {
        if !self.has_requests {
            self.shared_after = self.revision;
        }
        self.has_transactions = level >= Level::TRANSACTIONS;
        self.has_requests = level >= Level::RIGHTS;
        self.leases.ids = (level >= Level::UNIQUE_IDS).then(|| self.leases.ids.take().unwrap_or_default());
    }

    fn digest(&self) -> u64 {
        let ids = self.leases.ids.as_ref().map_or(0, LeaseIds::digest);
        let all = self.items_digest.wrapping_add(self.leases.digest).wrapping_add(ids);
        // Without a compaction, the digest is that of earlier releases.
        all.wrapping_add(match self.compacted {
            LogIndex::ZERO => hash::of_words([self.revision.0]),
            compacted => hash::of_words([self.revision.0, compacted.0]),
        })
    }

    fn time_is(&mut self, now: Time) {
        // Not in `apply`: a server that waits for a snapshot applies nothing, and may abandon many.
        self.snapshots.free();
        self.leases.time_is(now);
    }

    fn restart_timers(&mut self) {
        self.leases.restart();
    }

    fn next_due(&self) -> Option<Time> {
        self.leases.next_due()
    }

    fn due(&mut self) -> Option<Bytes> {
        let leases = self.leases.due();
        (!leases.is_empty()).then(|| Command::Expire { leases }.encode())
    }

    fn timers(&self) -> Bytes {
        self.leases.encode_timers()
    }

    fn resume_timers(&mut self, timers: &Bytes) {
        self.leases.decode_timers(timers);
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        self.freeze_items();
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.encode_next_piece()
    }

    fn thaw(&mut self) {
        self.thaw_items();
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.snapshots.restore_piece(piece)
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        self.finish_restore()
    }

    fn abandon_restore(&mut self) {
        self.snapshots.abandon_restore();
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};
    use alloc::vec;

    use super::super::command::{Command, Excerpt};
    use super::super::value::{Item, Value};
    use super::*;

    fn key(name: &str) -> Key {
        Key::new(name).unwrap()
    }

    fn run(store: &mut Store, index: u64, command: &Command) -> Answer {
        let data = command.encode();
        let answers = store.apply(&[Committed { index: LogIndex(index), command: &data }]);
        assert_eq!(answers.len(), 1);
        Answer::decode(&answers[0])
    }

    fn set(store: &mut Store, index: u64, name: &str, text: &'static str) -> Answer {
        run(
            store,
            index,
            &Command::Set { key: key(name), value: Value::Json(Bytes::from_static(text.as_bytes())) },
        )
    }

    fn get(store: &Store, name: &str) -> Option<Item> {
        match QueryAnswer::decode(&store.query(&Query::Get { key: key(name) }.encode())) {
            QueryAnswer::Item(item) => item,
            other => panic!("not an item: {other:?}"),
        }
    }

    fn names(store: &Store, prefix: &str, after: Option<&str>, limit: u32) -> (Vec<String>, bool) {
        let page = store.list(prefix, after, limit, false);
        (page.entries.iter().map(|(key, _)| key.to_string()).collect(), page.more)
    }

    #[test]
    fn a_value_keeps_its_type_and_its_revision() {
        let mut store = Store::new();
        assert_eq!(set(&mut store, 3, "version", "\"1.0\""), Answer::Set);
        let blob = Value::Bytes(Bytes::from_static(&[0, 255]));
        run(&mut store, 4, &Command::Set { key: key("blob"), value: blob.clone() });
        let item = get(&store, "version").unwrap();
        assert_eq!(item, Item { value: Value::Json(Bytes::from_static(b"\"1.0\"")), revision: LogIndex(3) });
        assert_eq!(get(&store, "blob").unwrap().value, blob);
        assert_eq!(get(&store, "missing"), None);
    }

    #[test]
    fn deleting_says_whether_there_was_anything() {
        let mut store = Store::new();
        set(&mut store, 1, "a", "1");
        assert_eq!(run(&mut store, 2, &Command::Delete { key: key("a") }), Answer::Deleted(true));
        assert_eq!(run(&mut store, 3, &Command::Delete { key: key("a") }), Answer::Deleted(false));
        assert_eq!(store.revision, LogIndex(2), "removing nothing is no change");
    }

    /// Computes the digest from the current items alone.
    fn digest_afresh(store: &Store) -> u64 {
        let revision = hash::of_words([store.revision.0]);
        store
            .items
            .range((Bound::Unbounded, Bound::Unbounded))
            .fold(revision, |sum, stored| sum.wrapping_add(stored.digest()))
    }

    #[test]
    fn the_digest_is_the_content_and_not_the_way_there() {
        let mut store = Store::new();
        let mut seen = alloc::collections::BTreeSet::from([store.digest()]);
        for index in 1..=200_u64 {
            let name = ["a", "b", "c", "d", "e"][index as usize * 7 % 5];
            match index % 4 {
                0 => run(&mut store, index, &Command::Delete { key: key(name) }),
                1 => set(&mut store, index, name, "1"),
                2 => set(&mut store, index, name, "2"),
                _ => {
                    let value = Value::Bytes(Bytes::from_static(b"2"));
                    run(&mut store, index, &Command::Set { key: key(name), value })
                }
            };
            assert_eq!(store.digest(), digest_afresh(&store), "at {index}");
            let changed = store.revision == LogIndex(index);
            assert_eq!(seen.insert(store.digest()), changed, "at {index}");
        }
    }

    #[test]
    fn a_bit_that_turned_over_shows_once_its_item_changes() {
        let changes: [fn(&mut Store) -> Answer; 2] =
            [|store| set(store, 3, "a", "5"), |store| run(store, 3, &Command::Delete { key: key("a") })];
        let damages: [fn(&mut Item); 3] = [
            |item| item.value = Value::Json(Bytes::from_static(b"0")),
            |item| item.value = Value::Bytes(Bytes::from_static(b"1")),
            |item| item.revision = LogIndex(0),
        ];
        for change in changes {
            for damage in damages {
                let mut sound = Store::new();
                let mut damaged = Store::new();
                for store in [&mut sound, &mut damaged] {
                    set(store, 1, "a", "1");
                    set(store, 2, "b", "2");
                }
                let stored = damaged.items.remove(&b"a"[..]).unwrap();
                let mut item = stored.item();
                damage(&mut item);
                damaged.items.insert(stored.damaged(item));
                assert_eq!(damaged.digest(), sound.digest(), "nobody has looked yet");
                change(&mut sound);
                change(&mut damaged);
                assert_ne!(damaged.digest(), sound.digest());
            }
        }
    }

    #[test]
    fn unreadable_commands_change_nothing() {
        let mut store = Store::new();
        let whole = Command::Set { key: key("a"), value: Value::Json(Bytes::from_static(b"1")) }.encode();
        let mut bad: Vec<Vec<u8>> = (0..whole.len()).map(|cut| whole[..cut].to_vec()).collect();
        bad.push([&whole[..], b"x"].concat());
        bad.push(vec![9; 4]);
        for data in bad {
            let data = Bytes::from(data);
            let answers = store.apply(&[Committed { index: LogIndex(1), command: &data }]);
            assert_eq!(Answer::decode(&answers[0]), Answer::Unreadable, "{data:?}");
        }
        assert!(store.items.is_empty());
        assert_eq!(QueryAnswer::decode(&store.query(&Bytes::from_static(b"?"))), QueryAnswer::Unreadable);
    }

    #[test]
    fn listing_pages_through_a_prefix_in_order() {
        let mut store = Store::new();
        for (index, name) in ["b/2", "a", "b/1", "b/3", "c"].into_iter().enumerate() {
            set(&mut store, index as u64 + 1, name, "1");
        }
        let all: Vec<_> = ["a", "b/1", "b/2", "b/3", "c"].map(String::from).to_vec();
        assert_eq!(names(&store, "", None, 10), (all, false));
        assert_eq!(names(&store, "b/", None, 2), (vec!["b/1".into(), "b/2".into()], true));
        assert_eq!(names(&store, "b/", Some("b/2"), 2), (vec!["b/3".into()], false));
        assert_eq!(names(&store, "b/", Some("a"), 9).0.len(), 3, "an `after` before the prefix is no bound");
        assert_eq!(names(&store, "b/", Some("0"), 9).0.len(), 3, "nor where other keys lie between");
        assert_eq!(names(&store, "", None, 0), (vec![], true));
        assert_eq!(store.list("b/", None, 1, false).keys, 5, "of the whole store");
    }

    #[test]
    fn a_value_that_is_too_long_is_not_returned() {
        let mut store = Store::new();
        set(&mut store, 1, "a", "[1,2]");
        let get = |name, most| {
            QueryAnswer::decode(&store.query(&Query::GetShort { key: key(name), most }.encode()))
        };
        assert_eq!(get("a", 4), QueryAnswer::Long);
        assert_eq!(get("b", 4), QueryAnswer::Item(None));
        assert_eq!(get("a", 5), QueryAnswer::decode(&store.query(&Query::Get { key: key("a") }.encode())));
    }

    #[test]
    fn excerpts_hold_the_beginning_of_each_value() {
        let mut store = Store::new();
        set(&mut store, 1, "a", "[1,2]");
        run(&mut store, 2, &Command::Set { key: key("b"), value: Value::Bytes(vec![7; 1 << 20].into()) });
        set(&mut store, 3, "c", "1");
        let query = Query::Excerpts { prefix: String::new(), after: None, limit: 2, most: 3 };
        let answer = store.query(&query.encode());
        assert!(answer.len() < 100, "{} bytes", answer.len());
        let excerpt = |start, length, revision| {
            let revision = LogIndex(revision);
            Excerpt { start, length, revision, version: 1, lease: None }
        };
        let entries = vec![
            (key("a"), excerpt(Value::Json(Bytes::from_static(b"[1,")), 5, 1)),
            (key("b"), excerpt(Value::Bytes(Bytes::from_static(&[7; 3])), 1 << 20, 2)),
        ];
        let page = ExcerptPage { entries, more: true, revision: LogIndex(3) };
        assert_eq!(QueryAnswer::decode(&answer), QueryAnswer::Excerpts(page));
        let rest = store.excerpts("", Some("b"), 2, 3);
        assert_eq!((rest.entries.len(), rest.more), (1, false));
    }

    /// A client that asks for everything gets pages that fit into memory.
    #[test]
    fn a_page_ends_after_so_many_bytes() {
        let mut store = Store::new();
        let value = Value::Bytes(vec![0; 3 << 20].into());
        for (index, name) in ["aa", "bb", "cc", "dd"].into_iter().enumerate() {
            run(&mut store, index as u64 + 1, &Command::Set { key: key(name), value: value.clone() });
        }
        let page = store.list("", None, 10, true);
        assert_eq!((page.entries.len(), page.more), (3, true), "9 MiB of values");
        let page = store.list("", None, 10, false);
        assert_eq!((page.entries.len(), page.more), (4, false), "only what is asked for counts");

        let mut store = Store::new();
        let whole = Store::PAGE_BYTES / Key::MAX_LEN;
        for n in 0..=whole {
            set(&mut store, n as u64 + 1, &alloc::format!("{n:04096}"), "1");
        }
        let page = store.list("", None, u32::MAX, false);
        assert_eq!((page.entries.len(), page.more), (whole, true), "8 MiB of keys");
    }
}
