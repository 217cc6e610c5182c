//! What a node stores, all in memory: its log, and a map that is the state machine.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::storage::{LogFlushed, LogState, RaftLogStorage, RaftStateMachine, Snapshot};
use openraft::{
    BasicNode, Entry, EntryPayload, LogId, OptionalSend, RaftLogReader, RaftSnapshotBuilder, SnapshotMeta,
    StorageError, StoredMembership, Vote,
};
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(pub(crate) Types: D = Write, R = (), SnapshotData = Pairs);

/// Sets a key. openraft clones entries for each follower and for the state machine. A clone copies no text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Write {
    pub(crate) key: Arc<str>,
    pub(crate) value: Arc<str>,
}

type Pairs = HashMap<Arc<str>, Arc<str>>;

type Stored<T> = Result<T, StorageError<u64>>;

pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A log. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<LogData>>);

#[derive(Default)]
struct LogData {
    vote: Option<Vote<u64>>,
    purged: Option<LogId<u64>>,
    entries: BTreeMap<u64, Entry<Types>>,
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Stored<Vec<Entry<Types>>> {
        Ok(lock(&self.0).entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        let log = lock(&self.0);
        let last = log.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id: last.or(log.purged) })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Stored<()> {
        lock(&self.0).vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<u64>>> {
        Ok(lock(&self.0).vote)
    }

    async fn append<I>(&mut self, entries: I, flushed: LogFlushed<Types>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        lock(&self.0).entries.extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId<u64>) -> Stored<()> {
        lock(&self.0).entries.split_off(&from.index);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId<u64>) -> Stored<()> {
        let mut log = lock(&self.0);
        log.purged = Some(upto);
        log.entries = log.entries.split_off(&(upto.index + 1));
        Ok(())
    }
}

/// A map from key to value. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Map(Arc<Mutex<MapData>>);

#[derive(Default)]
struct MapData {
    pairs: Pairs,
    applied: Option<LogId<u64>>,
    membership: StoredMembership<u64, BasicNode>,
    snapshot: Option<Snapshot<Types>>,
}

impl Map {
    pub(crate) fn get(&self, key: &str) -> Option<Arc<str>> {
        lock(&self.0).pairs.get(key).cloned()
    }
}

impl RaftSnapshotBuilder<Types> for Map {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        let mut map = lock(&self.0);
        let meta = SnapshotMeta {
            last_log_id: map.applied,
            last_membership: map.membership.clone(),
            snapshot_id: map.applied.map_or(0, |applied| applied.index).to_string(),
        };
        let snapshot = Snapshot { meta, snapshot: Box::new(map.pairs.clone()) };
        map.snapshot = Some(snapshot.clone());
        Ok(snapshot)
    }
}

impl RaftStateMachine<Types> for Map {
    type SnapshotBuilder = Map;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>)> {
        let map = lock(&self.0);
        Ok((map.applied, map.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<Vec<()>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut map = lock(&self.0);
        let apply = |entry: Entry<Types>| {
            map.applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(Write { key, value }) => drop(map.pairs.insert(key, value)),
                EntryPayload::Membership(members) => {
                    map.membership = StoredMembership::new(Some(entry.log_id), members);
                }
                EntryPayload::Blank => {}
            }
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Map {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Pairs>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<u64, BasicNode>,
        snapshot: Box<Pairs>,
    ) -> Stored<()> {
        *lock(&self.0) = MapData {
            pairs: (*snapshot).clone(),
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
            snapshot: Some(Snapshot { meta: meta.clone(), snapshot }),
        };
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        Ok(lock(&self.0).snapshot.clone())
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::{StoreBuilder, Suite};

    use super::*;

    struct Builder;

    impl StoreBuilder<Types, Log, Map, ()> for Builder {
        async fn build(&self) -> Stored<((), Log, Map)> {
            Ok(((), Log::default(), Map::default()))
        }
    }

    #[test]
    fn the_storage_does_what_openraft_asks_for() {
        Suite::test_all(Builder).unwrap();
    }
}
