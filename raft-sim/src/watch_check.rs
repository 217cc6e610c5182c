//! Checks the listings and watch events that clients receive against the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::kv::{
    Changed, Changes, ChangesPage, KeyValue, Keys, Listing, ListingContent, ListingResult, Page, Query,
};
use raft_core::types::LogIndex;

use crate::log_replay::LogReplay;

/// A client that watches some keys: it polls any server for the changes after the last revision that it has
/// seen. If they were compacted, the client lists the keys and starts again.
#[derive(Debug)]
pub(crate) struct Watcher {
    keys: Keys,
    /// Everything seen since each listing.
    ranges: Vec<ContiguousChanges>,
    is_lost: bool,
}

/// Changes without a gap.
#[derive(Clone, Debug, Default)]
struct ContiguousChanges {
    begins: u64,
    up_to: u64,
    seen: Vec<Changes>,
    /// The keys as they were listed, with all changes since.
    state: BTreeMap<Bytes, KeyValue>,
}

/// What a query showed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Observation {
    pub(crate) revision: LogIndex,
    pub(crate) listing: Listing,
    pub(crate) page: Page,
}

impl Watcher {
    pub(crate) fn new(keys: Keys) -> Watcher {
        Watcher { keys, ranges: vec![ContiguousChanges::default()], is_lost: false }
    }

    /// The next query.
    pub(crate) fn query(&self) -> Query {
        if self.is_lost {
            return Query::Range { listing: all(self.keys.clone()), revision: None };
        }
        let after = LogIndex(self.ranges.last().map_or(0, |range| range.up_to));
        Query::Changes { keys: self.keys.clone(), after, previous: true }
    }

    /// The server has compacted changes that this client has not seen.
    pub(crate) fn on_compacted(&mut self, oldest: LogIndex) {
        let range = self.ranges.last().expect("there is always one");
        assert!(oldest.0 > range.up_to, "Watch: a server knows all changes and says that it does not");
        self.is_lost = true;
    }

    pub(crate) fn restart_watch(&mut self, look: &Observation) {
        assert!(!look.page.more, "Watch: there are only a few keys");
        let state = look.page.items.iter().map(|item| (item.key.clone(), item.clone())).collect();
        let begins = look.revision.0;
        let up_to = look.revision.0;
        self.ranges.push(ContiguousChanges { begins, up_to, seen: Vec::new(), state });
        self.is_lost = false;
    }

    pub(crate) fn sees(&mut self, page: &ChangesPage) {
        let range = self.ranges.last_mut().expect("there is always one");
        for changes in &page.changes {
            let revision = changes.revision.0;
            assert!(
                revision > range.up_to && revision <= page.up_to.0,
                "Watch: {changes:?} came after {}, in a page up to {}",
                range.up_to,
                page.up_to
            );
            range.up_to = revision;
            for Changed { now, deleted, previous } in &changes.changes {
                let before = if *deleted {
                    range.state.remove(&now.key)
                } else {
                    range.state.insert(now.key.clone(), now.clone())
                };
                assert_eq!(before, *previous, "Watch: {changes:?} does not fit the changes before it");
            }
        }
        assert!(page.up_to.0 >= range.up_to, "Watch: the page ends before {}", range.up_to);
        range.up_to = page.up_to.0;
        range.seen.extend(page.changes.iter().cloned());
    }

    /// Checks that all changes came once, in order, with each revision whole.
    pub(crate) fn check(&self, past: &LogReplay) {
        for range in &self.ranges {
            let mut seen = range.seen.iter();
            for (revision, changes) in past.changes.range(range.begins + 1..) {
                let expected: Vec<_> = changes.iter().filter(|(key, _)| self.keys.contains(key)).collect();
                if *revision > range.up_to || expected.is_empty() {
                    continue;
                }
                let Some(seen) = seen.next().filter(|seen| seen.revision.0 == *revision) else {
                    panic!("Watch: {changes:?} at {revision} did not arrive, but all up to {}", range.up_to)
                };
                let mut changed: Vec<&Changed> = seen.changes.iter().collect();
                changed.sort_by(|a, b| a.now.key.cmp(&b.now.key));
                let is_same = changed.len() == expected.len()
                    && changed.iter().zip(&expected).all(|(seen, (key, change))| {
                        seen.now.key == **key
                            && seen.previous == change.before
                            && (!seen.deleted).then_some(&seen.now) == change.after.as_ref()
                    });
                assert!(is_same, "Watch: {seen:?} arrived, and {expected:?} happened");
            }
            assert_eq!(seen.next(), None, "Watch: a change arrived that did not happen");
        }
    }

    /// The states that result from applying the changes.
    pub(crate) fn looks(&self) -> impl Iterator<Item = Observation> {
        self.ranges.iter().map(|range| {
            let items: Vec<KeyValue> = range.state.values().cloned().collect();
            let page = Page { count: items.len() as u64, items, more: false };
            Observation { revision: LogIndex(range.up_to), listing: all(self.keys.clone()), page }
        })
    }
}

impl Observation {
    /// Checks a listing of keys that were in this state.
    fn check(&self, state: &BTreeMap<Bytes, KeyValue>) {
        let Observation { revision, listing, page } = self;
        let selected = state.values().filter(|item| listing.keys.contains(&item.key));
        let mut expected: Vec<KeyValue> = selected.cloned().collect();
        if listing.descending {
            expected.reverse();
        }
        if listing.show == ListingContent::Keys {
            expected.iter_mut().for_each(|item| item.value = None);
        }
        if listing.show == ListingContent::Count {
            let count = expected.len() as u64;
            return assert_eq!(page.count, count, "Listing: {self:?}, and there were {expected:?}");
        }
        // A page of an earlier revision may end early.
        let is_whole = page.more || page.items.len() == expected.len();
        let fits =
            expected.starts_with(&page.items) && is_whole && page.items.len() <= listing.limit as usize;
        assert!(fits, "Listing: {page:?} at {revision} for {listing:?}, and there were {expected:?}");
    }
}

/// Checks listings against the state that the log's commands had led to.
pub(crate) fn check_observations(mut looks: Vec<Observation>, past: &LogReplay) {
    looks.sort_by_key(|look| look.revision);
    let mut state = BTreeMap::new();
    let mut changes = past.changes.iter().peekable();
    for look in looks {
        while let Some((_, changes)) = changes.next_if(|(revision, _)| **revision <= look.revision.0) {
            for (key, change) in changes {
                match &change.after {
                    Some(after) => drop(state.insert(key.clone(), after.clone())),
                    None => drop(state.remove(key)),
                }
            }
        }
        look.check(&state);
    }
}

/// Checks why a server did not show a revision, and returns what it shows otherwise.
pub(crate) fn observe(query: &Query, result: ListingResult) -> Option<Observation> {
    let Query::Range { listing, revision: asked } = query else {
        panic!("Listing: {query:?} got {result:?}")
    };
    match result {
        ListingResult::Page { page, revision } => {
            assert!(asked.is_none_or(|asked| asked == revision), "Listing: {query:?} shows {revision}");
            Some(Observation { revision, listing: listing.clone(), page })
        }
        ListingResult::Compacted { oldest } => {
            assert!(asked.is_some_and(|asked| asked < oldest), "Listing: {query:?} is not before {oldest}");
            None
        }
        ListingResult::Future { current } => {
            assert!(asked.is_some_and(|asked| asked > current), "Listing: {query:?} is not after {current}");
            None
        }
    }
}

pub(crate) fn all(keys: Keys) -> Listing {
    Listing { keys, descending: false, limit: 1000, show: ListingContent::Values }
}
