//! A client with several watches on one stream, and the server's side of that stream.
//!
//! The client resumes each watch after the last revision that it received, as etcd's Go client does. So if a
//! response splits a revision, or reports wrong progress, events are lost or duplicated.

use std::collections::{BTreeMap, VecDeque};

use raft_core::kv::{Keys, Query, QueryAnswer};
use raft_core::types::LogIndex;
use raft_etcd::MemberIdentity;
use raft_etcd::messages::{Event, WatchCreateRequest, WatchResponse};
use raft_etcd::watch::Stream;

use super::generator::RequestGenerator;
use crate::recorded_store::Memory;
use crate::rng::SeededRng;

/// The maximum number of watches of a client.
const MAX_WATCHES: usize = 3;

/// The size limit of a response. It is small, so that revisions need fragments.
const MESSAGE_BYTES: usize = 80;

#[derive(Default)]
pub(crate) struct Watcher {
    /// All watches so far. One that begins again after a compaction counts as another.
    pub(super) watches: Vec<Watch>,
    /// The positions of those that have not ended.
    open: Vec<usize>,
    connection: Option<Connection>,
    pub(super) starts: Vec<WatchStart>,
}

/// A watch as its client sees it.
#[derive(Debug)]
pub(super) struct Watch {
    /// Its start is 0 until the first server names a revision.
    pub(super) request: WatchCreateRequest,
    /// The client has all events before this revision.
    pub(super) next: i64,
    pub(super) events: Vec<Event>,
    /// The events of fragments whose last one is missing.
    fragments: Vec<Event>,
}

/// A server's decision whether it still has the changes that a watch needs.
#[derive(Debug)]
pub(super) struct WatchStart {
    pub(super) needed: i64,
    /// `None` if the server has them.
    pub(super) compact_revision: Option<i64>,
    /// The revision of the server's store, and that of the last snapshot that it restored.
    pub(super) current: i64,
    pub(super) restored: i64,
}

struct Connection {
    stream: Stream,
    sources: BTreeMap<i64, ChangeSource>,
    /// The positions of the watches that wait for their ids.
    creating: VecDeque<usize>,
    /// The position of the watch with each id.
    created: BTreeMap<i64, usize>,
}

/// Simulates a node's watcher.
struct ChangeSource {
    keys: Keys,
    previous: bool,
    reached: LogIndex,
}

impl Watcher {
    /// Ends the stream. Responses that were not sent yet are lost.
    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
        self.open.iter().for_each(|open| self.watches[*open].fragments.clear());
    }

    /// Advances client and server by one step. Returns the number of events that arrived.
    pub(crate) fn turn(&mut self, server: &Memory, draw: &mut RequestGenerator) -> u64 {
        let current = server.revision();
        let mut connection = self.connect(current);
        if self.open.len() < MAX_WATCHES && draw.rng.one_in(3) {
            self.begin(&mut connection, draw.watch(), current);
        }
        let ids: Vec<i64> = connection.sources.keys().copied().collect();
        if let Some(id) = draw.rng.pick(&ids).filter(|_| draw.rng.one_in(15)) {
            assert!(connection.stream.cancel(id, current), "Etcd Watch: {id} cannot be canceled");
            connection.sources.remove(&id);
        }
        if draw.rng.one_in(3) {
            connection.stream.request_progress(current);
        }
        self.starts.extend(connection.feed(server, Some(&mut draw.rng)));
        if draw.rng.one_in(4) {
            connection.stream.notify_progress(|id| connection.sources[&id].reached);
        }
        let max = if draw.rng.one_in(4) { draw.rng.index(4) } else { usize::MAX };
        self.receive(connection, server, max)
    }

    /// Resumes all watches at a server that has everything. A request for progress must bring them to its
    /// revision.
    pub(crate) fn finish(&mut self, server: &Memory) -> u64 {
        let current = server.revision();
        self.disconnect();
        self.open.retain(|open| self.watches[*open].next <= current.0.cast_signed());
        let mut events = 0;
        // After a compaction, a watch begins again and needs another round.
        for _ in 0..2 {
            let mut connection = self.connect(current);
            connection.stream.request_progress(current);
            self.starts.extend(connection.feed(server, None));
            events += self.receive(connection, server, usize::MAX);
        }
        for watch in self.open.iter().map(|open| &self.watches[*open]) {
            assert!(watch.next > current.0.cast_signed(), "Etcd Watch: {watch:?} does not reach {current}");
        }
        events
    }

    fn connect(&mut self, current: LogIndex) -> Connection {
        self.connection.take().unwrap_or_else(|| {
            let mut connection = Connection {
                stream: Stream::new(MESSAGE_BYTES),
                sources: BTreeMap::new(),
                creating: VecDeque::new(),
                created: BTreeMap::new(),
            };
            self.open.iter().for_each(|open| connection.create(*open, &self.watches[*open], current));
            connection
        })
    }

    fn begin(&mut self, connection: &mut Connection, request: WatchCreateRequest, current: LogIndex) {
        let watch =
            Watch { next: request.start_revision, request, events: Vec::new(), fragments: Vec::new() };
        connection.create(self.watches.len(), &watch, current);
        self.open.push(self.watches.len());
        self.watches.push(watch);
    }

    fn receive(&mut self, mut connection: Connection, server: &Memory, max: usize) -> u64 {
        let mut events = 0;
        for _ in 0..max {
            let Some(response) = connection.stream.next_response(MemberIdentity::default()) else { break };
            let response = response.whole();
            events += response.events.len() as u64;
            self.handle(&mut connection, server, response);
        }
        self.connection = Some(connection);
        events
    }

    fn handle(&mut self, connection: &mut Connection, server: &Memory, response: WatchResponse) {
        let revision = response.header.as_ref().expect("every response has one").revision;
        if response.created {
            let position = connection.creating.pop_front().expect("Etcd Watch: nobody asked for a watch");
            let watch = &mut self.watches[position];
            let WatchCreateRequest { key, range_end, .. } = &watch.request;
            let is_empty = !range_end.is_empty() && range_end != "\0" && range_end <= key;
            assert_eq!(response.canceled, is_empty, "Etcd Watch: {watch:?} was answered {response:?}");
            if is_empty {
                return self.open.retain(|open| *open != position);
            }
            if watch.next == 0 {
                watch.next = revision + 1;
                watch.request.start_revision = revision + 1;
            }
            let known = connection.created.insert(response.watch_id, position);
            return assert_eq!(known, None, "Etcd Watch: {response:?} has an id that is in use");
        }
        if response.watch_id == -1 {
            return connection
                .created
                .values()
                .for_each(|position| self.watches[*position].progress(revision));
        }
        let Some(&position) = connection.created.get(&response.watch_id) else {
            panic!("Etcd Watch: {response:?} is for no watch")
        };
        let watch = &mut self.watches[position];
        if !response.canceled {
            return watch.add(response, revision);
        }
        connection.created.remove(&response.watch_id);
        self.open.retain(|open| *open != position);
        if response.compact_revision != 0 {
            let start_revision = response.compact_revision;
            assert!(start_revision > watch.next, "Etcd Watch: {watch:?} is ended by {response:?}");
            let request = WatchCreateRequest { start_revision, ..watch.request.clone() };
            self.begin(connection, request, server.revision());
        }
    }
}

impl Watch {
    fn progress(&mut self, revision: i64) {
        assert!(self.fragments.is_empty(), "Etcd Watch: progress comes between the fragments of {self:?}");
        assert!(revision + 1 >= self.next, "Etcd Watch: the progress {revision} is behind {self:?}");
        self.next = revision + 1;
    }

    fn add(&mut self, response: WatchResponse, revision: i64) {
        let revision_of = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
        let Some(last) = response.events.last() else {
            assert!(self.request.progress_notify, "Etcd Watch: {self:?} did not ask for {response:?}");
            return self.progress(revision);
        };
        let fits = revision_of(last) == Some(revision)
            && response.events.iter().all(|event| revision_of(event) >= Some(self.next))
            && (self.request.fragment || !response.fragment);
        assert!(fits, "Etcd Watch: {response:?} does not follow {self:?}");
        self.fragments.extend(response.events);
        if !response.fragment {
            self.events.append(&mut self.fragments);
            self.next = revision + 1;
        }
    }
}

impl Connection {
    fn create(&mut self, position: usize, watch: &Watch, current: LogIndex) {
        self.creating.push_back(position);
        let request = WatchCreateRequest { start_revision: watch.next, ..watch.request.clone() };
        if let Some(opening) = self.stream.create(request, current) {
            let source = ChangeSource {
                keys: opening.keys.clone(),
                previous: opening.previous,
                reached: opening.since,
            };
            self.sources.insert(opening.id, source);
            self.stream.opened(opening);
        }
    }

    /// Feeds the server's changes to the stream. With a random number generator, some sources lag behind.
    fn feed(&mut self, server: &Memory, mut rng: Option<&mut SeededRng>) -> Vec<WatchStart> {
        let current = server.revision();
        let mut starts = Vec::new();
        self.sources.retain(|id, ChangeSource { keys, previous, reached }| {
            let start = |compact_revision| WatchStart {
                needed: reached.0.cast_signed() + 1,
                compact_revision,
                current: current.0.cast_signed(),
                restored: server.restored_revision().0.cast_signed(),
            };
            let query = |after| Query::Changes { keys: keys.clone(), after, previous: *previous };
            let mut result = server.ask(&query(*reached));
            if let QueryAnswer::Compacted { oldest } = result {
                starts.push(start(Some(oldest.0.cast_signed() + 1)));
                if self.stream.compacted(*id, oldest, current) {
                    return false;
                }
                *reached = oldest;
                result = server.ask(&query(oldest));
            } else {
                starts.push(start(None));
            }
            let QueryAnswer::Changes(page) = result else { panic!("Etcd Watch: a source gets {result:?}") };
            let max = rng.as_mut().and_then(|rng| rng.one_in(3).then(|| rng.index(3)));
            let is_whole = max.is_none_or(|max| max >= page.changes.len());
            let given = page.changes.into_iter().take(max.unwrap_or(usize::MAX));
            self.stream.add(*id, &given.inspect(|changes| *reached = changes.revision).collect());
            if is_whole {
                *reached = page.up_to;
            }
            true
        });
        self.stream.report_progress(|id| self.sources[&id].reached);
        starts
    }
}
