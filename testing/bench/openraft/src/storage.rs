//! What a node stores, all in memory: its log, and a map that is the state machine.

use std::collections::{BTreeMap, HashMap};
use std::fmt::{self, Debug, Display};
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::{Stream, TryStreamExt};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::storage::{EntryResponder, IOFlushed, LogState, RaftLogStorage, RaftStateMachine, Snapshot};
use openraft::{EmptyNode, EntryPayload, RaftLogReader, RaftSnapshotBuilder, SnapshotMeta, StoredMembership};
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(pub(crate) Types: D = Write, R = (), Node = EmptyNode);

pub(crate) type Node = openraft::Raft<Types, Map>;

/// Sets a key. openraft clones entries for each follower and for the state machine. A clone copies no text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Write {
    pub(crate) key: Arc<str>,
    pub(crate) value: Arc<str>,
}

impl Display for Write {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "put {}", self.key)
    }
}

pub(crate) type Pairs = HashMap<Arc<str>, Arc<str>>;

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A log. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<LogData>>);

#[derive(Default)]
struct LogData {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    entries: BTreeMap<u64, EntryOf<Types>>,
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        Ok(lock(&self.0).entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(lock(&self.0).vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = lock(&self.0);
        let last = log.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id: last.or(log.purged) })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        lock(&self.0).vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
        I::IntoIter: Send,
    {
        lock(&self.0).entries.extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        lock(&self.0).entries.split_off(&from);
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf<Types>) -> io::Result<()> {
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
    applied: Option<LogIdOf<Types>>,
    membership: StoredMembershipOf<Types>,
    snapshot: Option<SnapshotOf<Types, Pairs>>,
}

impl Map {
    pub(crate) fn get(&self, key: &str) -> Option<Arc<str>> {
        lock(&self.0).pairs.get(key).cloned()
    }

    fn apply_entry(&self, entry: EntryOf<Types>) {
        let mut map = lock(&self.0);
        map.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Normal(Write { key, value }) => drop(map.pairs.insert(key, value)),
            EntryPayload::Membership(members) => {
                map.membership = StoredMembership::new(Some(entry.log_id), members);
            }
            EntryPayload::Blank => {}
        }
    }
}

impl RaftSnapshotBuilder<Types> for Map {
    type SnapshotData = Pairs;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Pairs>> {
        let mut map = lock(&self.0);
        let meta = SnapshotMeta { last_log_id: map.applied, last_membership: map.membership.clone() };
        let snapshot = Snapshot { meta, snapshot: map.pairs.clone() };
        map.snapshot = Some(snapshot.clone());
        Ok(snapshot)
    }
}

impl RaftStateMachine<Types> for Map {
    type SnapshotData = Pairs;
    type SnapshotBuilder = Map;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let map = lock(&self.0);
        Ok((map.applied, map.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.apply_entry(entry);
            // Only the leader has a caller that waits.
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Map {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, snapshot: Pairs) -> io::Result<()> {
        *lock(&self.0) = MapData {
            pairs: snapshot.clone(),
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
            snapshot: Some(Snapshot { meta: meta.clone(), snapshot }),
        };
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Pairs>>> {
        Ok(lock(&self.0).snapshot.clone())
    }
}

#[cfg(test)]
mod tests {
    use openraft::StorageError;
    use openraft::testing::log::{StoreBuilder, Suite};
    use openraft::type_config::TypeConfigExt;

    use super::*;

    struct Builder;

    impl StoreBuilder<Types, Log, Map, ()> for Builder {
        async fn build(&self) -> Result<((), Log, Map), StorageError<Types>> {
            Ok(((), Log::default(), Map::default()))
        }
    }

    #[test]
    fn the_storage_does_what_openraft_asks_for() {
        Types::run(Suite::test_all(Builder)).unwrap();
    }
}
