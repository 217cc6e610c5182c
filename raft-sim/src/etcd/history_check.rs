//! Checks everything that etcd clients observed against the reference model of etcd, in log order.
//!
//! A write must get the model's response at its log position, and have the model's effect, even if its client
//! received no response. A read must get the model's response at some moment during the call. A watch must
//! get exactly the differences between the states.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raft_core::kv::{self, LeaseId, Value};
use raft_core::types::{LogIndex, Time};
use raft_etcd::messages::{Event, EventType, FilterType, KeyValue, LeaseKeepAliveResponse, ResponseHeader};
use raft_etcd::{Code, Error};

use super::call::{Call, Response};
use super::model::{EtcdModel, ModelState, selects, state_at};
use super::watcher::{Watch, WatchStart, Watcher};
use crate::lease_check::EventTimes;
use crate::recorded_store::Executed;
use crate::store_model::{StoreModel, UpgradeIndexes};

/// A call and its outcome. A *moment* is the number of commands that any server had executed.
#[derive(Debug)]
pub(crate) struct CallRecord {
    pub(crate) call: Call,
    pub(crate) sent: Time,
    /// The moments at which the call began and ended.
    pub(crate) began: usize,
    pub(crate) ended: usize,
    /// The last index of the batch that the server had partly executed at the end.
    pub(crate) paused_batch_end: Option<LogIndex>,
    /// The commands that the call proposed, unless they were refused without effect.
    pub(crate) commands: Vec<Bytes>,
    /// The log index of the last command that was answered.
    pub(crate) index: Option<LogIndex>,
    /// `None` if the server died.
    pub(crate) result: Option<Result<Response, Error>>,
    /// The revision of the last snapshot that the server had restored by the end.
    pub(crate) restored: i64,
}

/// The log of a run.
pub(crate) struct ExecutedLog<'a> {
    pub(crate) executed: &'a [Executed],
    pub(crate) upgrades: UpgradeIndexes,
    /// The log index at which the cluster reached the level of requests.
    pub(crate) has_requests: LogIndex,
    pub(crate) times: &'a EventTimes,
}

/// The model's states along the log.
struct ModelHistory<'a> {
    log: ExecutedLog<'a>,
    /// The state at each moment.
    states: Vec<ModelState>,
    /// The leases that expired, with the position of the command that expired each.
    expired: Vec<(LeaseId, usize)>,
}

pub(crate) fn check<'a>(
    log: ExecutedLog<'_>,
    records: &[CallRecord],
    watchers: impl Iterator<Item = &'a Watcher>,
) {
    let past = ModelHistory::of(log, records);
    let mut hashes = BTreeMap::new();
    for record in records {
        past.check_call(record, &mut hashes);
    }
    for watcher in watchers {
        watcher.watches.iter().for_each(|watch| past.check_events(watch));
        watcher.starts.iter().for_each(|start| past.check_start(start));
    }
}

impl<'a> ModelHistory<'a> {
    /// Follows the log with the model of the store. Checks that the commands of each call change what the
    /// call would change in etcd.
    fn of(log: ExecutedLog<'a>, records: &[CallRecord]) -> ModelHistory<'a> {
        let mut proposers: BTreeMap<&Bytes, Vec<&CallRecord>> = BTreeMap::new();
        for record in records {
            record.commands.iter().for_each(|command| proposers.entry(command).or_default().push(record));
        }
        let mut past = ModelHistory { log, states: vec![ModelState::new()], expired: Vec::new() };
        let mut store = StoreModel::default();
        for (position, next @ Executed { index, command, .. }) in past.log.executed.iter().enumerate() {
            store.prepare(next, past.log.upgrades);
            let has_changed = !store.follow(*index, command).is_empty();
            past.expired.extend(store.expired.iter().map(|lease| (*lease, position)));
            let before = &past.states[position];
            let revision = if has_changed { index.0.cast_signed() } else { before.revision };
            past.states.push(state_of(&store, revision));
            let Some(proposers) = proposers.get(command) else {
                assert!(
                    matches!(kv::Request::decode(command), None | Some(kv::Request::Tick { .. })),
                    "Without Effect: {index} was refused, and ran"
                );
                continue;
            };
            // Several calls may have proposed these bytes.
            let explains = |record: &&CallRecord| {
                record.call.has_steps() || past.run(record, position).1 == past.states[position + 1]
            };
            assert!(
                proposers.iter().any(explains),
                "Etcd: {index} leads from {:?} to {:?} for {proposers:?}",
                past.states[position],
                past.states[position + 1]
            );
        }
        past
    }

    /// Lets the model execute a call at a moment. Returns its response and the state after it.
    fn run(&self, record: &CallRecord, moment: usize) -> (Result<Response, Error>, ModelState) {
        let before = &self.states[moment];
        let granted = self.states.get(moment + 1).into_iter().flat_map(|after| after.leases.keys());
        let mut etcd = EtcdModel {
            state: before.clone(),
            past: &self.states[..=moment],
            next_revision: self.log.executed.get(moment).map_or(i64::MAX, |next| next.index.0.cast_signed()),
            next_lease: granted.copied().find(|id| *id > 0 && !before.leases.contains_key(id)).unwrap_or(0),
        };
        if !matches!(record.call, Call::Txn(_)) {
            return (etcd.call(&record.call), etcd.state);
        }
        // A transaction reads earlier revisions first, so it may miss a compaction during the call.
        etcd.state.compacted = self.states[record.earliest().min(moment)].compacted;
        (etcd.call(&record.call), ModelState { compacted: before.compacted, ..etcd.state })
    }

    fn check_call(&self, record: &CallRecord, hashes: &mut BTreeMap<i64, u32>) {
        let Some(mut result) = record.result.clone() else { return };
        if let Ok(response) = &mut result {
            self.normalise(record, response, hashes);
            self.check_lease_times(record, response);
        }
        let mut during = self.states[record.earliest()..=record.ended].iter();
        let is_right = match (&record.call, &result) {
            (_, Err(error)) if *error == Error::TIMEOUT => true,
            (call, Err(error)) if !is_state_error(error) => call.has_steps() || record.commands.is_empty(),
            (_, Err(error)) if record.commands.is_empty() && self.lacks_revision(record, error) => true,
            (Call::KeepAlive(ids), Ok(Response::KeepAlive(all))) => {
                ids.len() == all.len()
                    && ids.iter().zip(all).all(|(id, kept)| self.is_kept(record, *id, kept))
            }
            (Call::Lock(_) | Call::Campaign(_), _) => {
                during.any(|state| explains_lock_result(record, &result, state))
            }
            _ => match record.index {
                Some(index) => self.run(record, self.moment_before(index)).0 == result,
                None => (record.earliest()..=record.ended).rev().any(|moment| {
                    let (expected, after) = self.run(record, moment);
                    expected == result && after == self.states[moment]
                }),
            },
        };
        if !is_right {
            let moment = record.index.map_or(record.ended, |index| self.moment_before(index));
            let expected = (!record.call.has_steps()).then(|| self.run(record, moment).0);
            panic!("Etcd: {record:?} should be {expected:?} in {:?}", self.states[moment]);
        }
    }

    fn moment_before(&self, index: LogIndex) -> usize {
        let found = self.log.executed.binary_search_by_key(&index, |executed| executed.index);
        found.unwrap_or_else(|_| panic!("Nothing Acknowledged Is Lost: the command at {index}"))
    }

    /// Checks and removes what the model does not predict: the gaps between revisions, the time that a lease
    /// has left, and hashes.
    fn normalise(&self, record: &CallRecord, response: &mut Response, hashes: &mut BTreeMap<i64, u32>) {
        let reached = 1..=self.states[record.ended].revision;
        let mut shown = 0;
        for header in response.headers() {
            let header = header.as_mut().filter(|header| reached.contains(&header.revision));
            let header = header.unwrap_or_else(|| panic!("Etcd: {record:?} has no revision in {reached:?}"));
            header.revision = state_at(&self.states, header.revision).revision;
            shown = header.revision;
        }
        match (&record.call, response) {
            (_, Response::TimeToLive(lease)) if (0..=lease.granted_ttl).contains(&lease.ttl) => {
                lease.ttl = lease.granted_ttl;
            }
            (Call::Hash(request), Response::Hash(response)) => {
                let asked = if request.revision > 0 { request.revision } else { shown };
                let hashed = std::mem::take(&mut response.hash_revision);
                let revision = state_at(&self.states, asked).revision;
                let named = state_at(&self.states, hashed).revision;
                assert_eq!(named, revision, "Etcd: {record:?} names another revision for its hash");
                let hash = std::mem::take(&mut response.hash);
                let known = hashes.entry(revision).or_insert(hash);
                assert_eq!(*known, hash, "Etcd: {record:?} has another hash than an earlier call");
            }
            _ => {}
        }
    }

    /// Whether a call fails because it names a revision that the server does not have. Besides compactions, a
    /// server forgets what is before its snapshot.
    fn lacks_revision(&self, record: &CallRecord, error: &Error) -> bool {
        let mut named: Vec<i64> = record.call.ranges().iter().map(|range| range.revision).collect();
        if let Call::Hash(request) = &record.call {
            named.push(request.revision);
        }
        let ends = [&self.states[record.earliest()], &self.states[record.ended]];
        named.into_iter().filter(|revision| *revision > 0).any(|revision| {
            let is_forgotten = *error == Error::COMPACTED && revision < self.oldest_read(record.restored);
            is_forgotten || ends.iter().any(|state| state.has(revision).as_ref() == Err(error))
        })
    }

    /// The first revision whose changes a server has after it has restored a snapshot.
    fn oldest_watch(&self, restored: i64) -> i64 {
        if restored > self.log.has_requests.0.cast_signed() { restored } else { restored + 1 }
    }

    fn oldest_read(&self, restored: i64) -> i64 {
        self.oldest_watch(restored) - 1
    }

    fn is_kept(&self, record: &CallRecord, id: i64, kept: &Result<LeaseKeepAliveResponse, Error>) -> bool {
        let mut during = self.states[record.began..=record.ended].iter();
        match kept {
            Ok(kept) => kept.id == id && during.any(|state| kept.ttl == *state.leases.get(&id).unwrap_or(&0)),
            Err(error) => !is_state_error(error),
        }
    }

    /// Checks that no lease expires before the TTL that a response has promised.
    fn check_lease_times(&self, record: &CallRecord, response: &Response) {
        let promised = match response {
            Response::Grant(granted) => vec![(granted.id, granted.ttl)],
            Response::KeepAlive(all) => all.iter().flatten().map(|kept| (kept.id, kept.ttl)).collect(),
            _ => Vec::new(),
        };
        for (id, ttl) in promised {
            let lease = LeaseId(id.cast_unsigned());
            let is_end = |(ended, position): &&(LeaseId, usize)| {
                *ended == lease && Some(self.log.executed[*position].index) > record.index
            };
            if let Some((_, position)) = self.expired.iter().find(is_end) {
                self.log.times.check(lease, ttl.cast_unsigned() * 1000, record.sent, *position);
            }
        }
    }

    /// Checks that a watch got each event once and in order, from its start up to where it would resume.
    fn check_events(&self, watch: &Watch) {
        let wanted = watch.request.start_revision..watch.next;
        let mut expected = Vec::new();
        for [before, after] in self.states.array_windows() {
            if after.revision != before.revision && wanted.contains(&after.revision) {
                expected.extend(events(watch, before, after));
            }
        }
        // The order within a revision is that of the command's operations.
        let place = |event: &Event| event.kv.as_ref().map(|kv| (kv.mod_revision, kv.key.clone()));
        let mut seen = watch.events.clone();
        let is_ordered = seen.is_sorted_by_key(|event| place(event).map(|(revision, _)| revision));
        seen.sort_by_key(place);
        assert!(is_ordered && seen == expected, "Etcd Watch: {watch:?} should have {expected:?}");
    }

    /// Checks that a server serves a watch if and only if no compaction or snapshot has discarded its start
    /// revision.
    fn check_start(&self, start: &WatchStart) {
        let current = start.current.max(1);
        let first = &self.states[self.states.partition_point(|state| state.revision < current)];
        let last = state_at(&self.states, current);
        let is_right = match start.compact_revision {
            None => start.needed >= first.compacted,
            Some(named) => named <= last.compacted.max(self.oldest_watch(start.restored)),
        };
        assert!(is_right, "Etcd Watch: {start:?}, with a compaction at {}", last.compacted);
    }
}

impl CallRecord {
    /// Moves the end of the call past the partly executed batch, whose commands the call may have seen.
    pub(crate) fn include_paused_batch(&mut self, executed: &[Executed]) {
        let moment = executed.partition_point(|command| Some(command.index) <= self.paused_batch_end);
        self.ended = self.ended.max(moment);
    }

    /// The earliest moment that the call may show. Stale reads may show any.
    fn earliest(&self) -> usize {
        let ranges = self.call.ranges();
        let is_stale = !ranges.is_empty() && ranges.iter().all(|range| range.serializable);
        if is_stale || matches!(self.call, Call::Hash(_)) { 0 } else { self.began }
    }
}

/// Whether an error says something about keys or leases, and not about the cluster.
fn is_state_error(error: &Error) -> bool {
    !matches!(error.code, Code::Unavailable | Code::ResourceExhausted | Code::Canceled)
}

/// Whether a state explains the result of `Lock` or `Campaign`.
fn explains_lock_result(record: &CallRecord, result: &Result<Response, Error>, state: &ModelState) -> bool {
    let (name, lease) = match &record.call {
        Call::Lock(request) => (&request.name, request.lease),
        Call::Campaign(request) => (&request.name, request.lease),
        _ => return false,
    };
    let key_of = |lease: i64| Bytes::from([&name[..], format!("/{lease:x}").as_bytes()].concat());
    let winner =
        state.winner(name).filter(|kv| kv.key == key_of(kv.lease) && (lease == 0 || kv.lease == lease));
    let is_now = |header: &Option<ResponseHeader>| {
        header.as_ref().is_some_and(|header| header.revision == state.revision)
    };
    match result {
        Ok(Response::Lock(won)) => is_now(&won.header) && winner.is_some_and(|kv| kv.key == won.key),
        Ok(Response::Campaign(won)) => {
            let named = won.leader.as_ref().map(|leader| (&leader.key, leader.rev, leader.lease));
            is_now(&won.header)
                && winner.is_some_and(|kv| named == Some((&kv.key, kv.create_revision, kv.lease)))
        }
        Ok(_) => false,
        Err(error) if *error == Error::LEASE_NOT_FOUND => !state.leases.contains_key(&lease),
        Err(error) => {
            let is_lost = [Error::SESSION_EXPIRED, Error::ELECTION_NOT_LEADER].contains(error);
            is_lost && !state.keys.contains_key(&key_of(lease))
        }
    }
}

/// The events that a watch gets for one revision, ordered by their keys.
fn events(watch: &Watch, before: &ModelState, after: &ModelState) -> Vec<Event> {
    let request = &watch.request;
    let keys: BTreeSet<&Bytes> = before.keys.keys().chain(after.keys.keys()).collect();
    let has_changed = |key: &&Bytes| {
        selects(&request.key, &request.range_end, key) && before.keys.get(*key) != after.keys.get(*key)
    };
    let event = |key: &Bytes| {
        let deleted = KeyValue { key: key.clone(), mod_revision: after.revision, ..KeyValue::default() };
        let (kind, filter, kv) = match after.keys.get(key) {
            Some(kv) => (EventType::PUT, FilterType::NOPUT, kv.clone()),
            None => (EventType::DELETE, FilterType::NODELETE, deleted),
        };
        let prev_kv = before.keys.get(key).filter(|_| request.prev_kv).cloned();
        (!request.filters.contains(&filter)).then_some(Event { kind, kv: Some(kv), prev_kv })
    };
    keys.into_iter().filter(has_changed).filter_map(event).collect()
}

/// Returns the state of the store's model in etcd's terms.
fn state_of(store: &StoreModel, revision: i64) -> ModelState {
    let shown = |item: &kv::KeyValue| KeyValue {
        key: item.key.clone(),
        create_revision: item.created.0.cast_signed(),
        mod_revision: item.revision.0.cast_signed(),
        version: item.version.cast_signed(),
        value: item.value.clone().map(|(Value::Json(bytes) | Value::Bytes(bytes))| bytes).unwrap_or_default(),
        lease: item.lease.map_or(0, |lease| lease.0.cast_signed()),
    };
    ModelState {
        keys: store.items.iter().map(|(key, item)| (key.clone(), shown(item))).collect(),
        leases: store.lease_times().map(|(id, ms)| (id.0.cast_signed(), (ms / 1000).cast_signed())).collect(),
        revision,
        compacted: store.compacted.0.cast_signed(),
    }
}
