//! A stream of watches. It takes a client's requests and the store's changes, and returns the responses in
//! the order in which the client must get them.
//!
//! The caller owns a source of changes for each watch. It opens the source when [`Stream::create`] asks for
//! one, and drops it when the watch ends.

use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use raft_core::kv::{Changed, Keys};
use raft_core::types::LogIndex;

use crate::convert;
use crate::error::Error;
use crate::header::{FIRST, Origin};
use crate::messages::{Event, EventType, FilterType, KeyValue, WatchCreateRequest, WatchResponse};

/// The usual size of a full response. gRPC clients accept 4 MiB unless they are told otherwise.
pub const MESSAGE_BYTES: usize = 1 << 20;

/// The id in a response that belongs to no single watch.
const NO_WATCH: i64 = -1;

/// A change with its revision. All watches of a key can share it.
pub type Shared<C> = (LogIndex, Arc<C>);

/// The watches of one stream, and the responses that wait to be sent. `C` holds a change.
#[derive(Debug)]
pub struct Stream<C> {
    watches: BTreeMap<i64, Watch>,
    /// The search for a free id begins here.
    next_id: i64,
    waiting: VecDeque<Waiting<C>>,
    /// The size of all waiting events.
    bytes: usize,
    message_bytes: usize,
    /// The client has asked for a report of progress, up to this revision at least.
    owed: Option<LogIndex>,
}

/// A watch that needs its source of changes.
#[derive(Debug)]
pub struct Opening {
    /// The id of the watch.
    pub id: i64,
    /// The keys to watch.
    pub keys: Keys,
    /// The source must give all changes after this revision. The store has reached it.
    pub since: LogIndex,
    /// Whether the source must give what the keys held before.
    pub previous: bool,
    current: LogIndex,
    watch: Watch,
}

#[derive(Debug)]
struct Watch {
    /// The client has all changes up to this revision, or does not want them.
    after: LogIndex,
    wants_puts: bool,
    wants_deletes: bool,
    wants_fragments: bool,
    wants_progress: bool,
    /// Whether there was no event since the last [`Stream::notify_progress`].
    is_quiet: bool,
}

/// A response whose events are not made yet.
#[derive(Debug)]
pub struct Response<C> {
    /// Everything but the events.
    pub head: WatchResponse,
    /// One for each event.
    pub changes: Vec<Shared<C>>,
}

/// A response without its header.
#[derive(Debug)]
struct Waiting<C> {
    response: Response<C>,
    revision: LogIndex,
    bytes: usize,
}

impl<C: Borrow<Changed>> Stream<C> {
    /// Creates a stream whose responses have about `message_bytes` at most. Only a single revision can make
    /// one longer, and only if its watch does not accept fragments.
    #[must_use]
    pub fn new(message_bytes: usize) -> Stream<C> {
        let watches = BTreeMap::new();
        Stream { watches, next_id: 0, waiting: VecDeque::new(), bytes: 0, message_bytes, owed: None }
    }

    /// Handles a request for a new watch. `current` is the store's revision. Returns `None` if the request is
    /// refused. Otherwise call [`Stream::opened`] or [`Stream::refuse`] before the next request.
    pub fn create(&mut self, request: WatchCreateRequest, current: LogIndex) -> Option<Opening> {
        // The copies let go of the buffer that the request came in.
        let key = Bytes::copy_from_slice(if request.key.is_empty() { &[0] } else { &request.key });
        let keys = convert::keys(&key, &Bytes::copy_from_slice(&request.range_end));
        let refusal = if request.start_revision < 0 {
            Some(Error::COMPACTED.text)
        } else if matches!(&keys, Keys::Range { from, to: Some(to) } if to <= from) {
            Some("mvcc: watcher range is empty".into())
        } else if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream".into())
        } else {
            None
        };
        if let Some(reason) = refusal {
            self.push_refusal(reason.into_owned(), current);
            return None;
        }
        let after = match request.start_revision {
            0 => current.max(FIRST),
            start => LogIndex(start.cast_unsigned() - 1),
        };
        let watch = Watch {
            after,
            wants_puts: !request.filters.contains(&FilterType::NOPUT),
            wants_deletes: !request.filters.contains(&FilterType::NODELETE),
            wants_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_quiet: true,
        };
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        Some(Opening { id, keys, since: after.min(current), previous: request.prev_kv, current, watch })
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Begins a watch whose source is open.
    pub fn opened(&mut self, opening: Opening) {
        self.watches.insert(opening.id, opening.watch);
        let created = WatchResponse { watch_id: opening.id, created: true, ..WatchResponse::default() };
        self.push(created, opening.current);
    }

    /// Refuses a watch whose source could not be opened.
    pub fn refuse(&mut self, error: &Error, current: LogIndex) {
        self.push_refusal(reason(error), current);
    }

    fn push_refusal(&mut self, cancel_reason: String, current: LogIndex) {
        self.push(WatchResponse { created: true, cancel_reason, ..canceled(NO_WATCH) }, current);
    }

    /// Ends a watch at the client's request. Returns whether it existed.
    pub fn cancel(&mut self, id: i64, current: LogIndex) -> bool {
        self.remove(canceled(id), current)
    }

    /// Reports that a watch's source has ended, because the store knows only the changes after `oldest`.
    /// Returns whether the watch ends too. A watch with a later start goes on: open its source again, since
    /// `oldest`.
    #[must_use]
    pub fn compacted(&mut self, id: i64, oldest: LogIndex, current: LogIndex) -> bool {
        if self.watches.get(&id).is_some_and(|watch| watch.after >= oldest) {
            return false;
        }
        let compact_revision = oldest.0.cast_signed() + 1;
        self.remove(WatchResponse { compact_revision, ..canceled(id) }, current);
        true
    }

    /// Ends a watch for another reason.
    pub fn end(&mut self, id: i64, error: &Error, current: LogIndex) {
        self.remove(WatchResponse { cancel_reason: reason(error), ..canceled(id) }, current);
    }

    fn remove(&mut self, last: WatchResponse, current: LogIndex) -> bool {
        let existed = self.watches.remove(&last.watch_id).is_some();
        if existed {
            self.push(last, current);
        }
        existed
    }

    /// Adds the next revisions from a watch's source. Each must be whole.
    pub fn add(&mut self, id: i64, mut changes: VecDeque<Shared<C>>) {
        let Some(watch) = self.watches.get_mut(&id) else { return };
        let reached = changes.back().map_or(watch.after, |(revision, _)| watch.after.max(*revision));
        changes.retain(|&(revision, ref changed)| {
            let is_wanted = if change(changed).deleted { watch.wants_deletes } else { watch.wants_puts };
            is_wanted && revision > watch.after
        });
        watch.after = reached;
        watch.is_quiet &= changes.is_empty();
        let wants_fragments = watch.wants_fragments;
        while let Some(&(revision, _)) = changes.front() {
            let whole = changes.iter().take_while(|(of, _)| *of == revision);
            let bytes: usize = whole.map(|(_, changed)| size(change(changed))).sum();
            self.bytes += bytes;
            if !self.waiting.back().is_some_and(|last| last.takes(id, bytes, self.message_bytes)) {
                self.waiting.push_back(Waiting::for_events(id, revision));
            }
            while let Some(next) = changes.pop_front_if(|(of, _)| *of == revision) {
                self.push_event(id, next, wants_fragments);
            }
        }
    }

    /// Adds an event to the last response, which is one of this watch.
    fn push_event(&mut self, id: i64, (revision, changed): Shared<C>, wants_fragments: bool) {
        let bytes = size(change(&changed));
        let Some(mut last) = self.waiting.back_mut() else { return };
        if wants_fragments && last.bytes > 0 && last.bytes + bytes > self.message_bytes {
            last.response.head.fragment = true;
            last = self.waiting.push_back_mut(Waiting::for_events(id, revision));
        }
        last.revision = revision;
        last.bytes += bytes;
        last.response.changes.push((revision, changed));
    }

    /// Handles a request for progress. `current` is the store's revision.
    pub fn request_progress(&mut self, current: LogIndex) {
        self.owed = self.owed.max(Some(current));
    }

    /// Whether the client waits for [`Stream::report_progress`].
    #[must_use]
    pub fn owes_progress(&self) -> bool {
        self.owed.is_some()
    }

    /// Answers a request for progress, if all watches have come far enough. `reached` returns the revision up
    /// to which a watch's source has given all changes to [`Stream::add`].
    ///
    /// A client resumes every watch after the reported revision. So that revision may be neither ahead of any
    /// source, nor behind any event or start.
    pub fn report_progress(&mut self, reached: impl Fn(i64) -> LogIndex) {
        let Some(owed) = self.owed else { return };
        let mut slowest = LogIndex(u64::MAX);
        let mut needed = owed;
        let mut starts_later = false;
        for (id, watch) in &self.watches {
            let reached = reached(*id).max(FIRST);
            slowest = slowest.min(reached);
            needed = needed.max(watch.after);
            starts_later |= watch.after > reached.max(owed);
        }
        if self.watches.is_empty() || starts_later {
            // No report is true now, and the store may never reach that start.
            self.owed = None;
        } else if slowest >= needed {
            self.owed = None;
            self.watches.values_mut().for_each(|watch| watch.after = slowest);
            self.push(WatchResponse { watch_id: NO_WATCH, ..WatchResponse::default() }, slowest);
        }
    }

    /// Reports the progress of each watch that asked for regular reports, unless it had events since the last
    /// call. `reached` is as for [`Stream::report_progress`].
    pub fn notify_progress(&mut self, reached: impl Fn(i64) -> LogIndex) {
        for (id, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.wants_progress) {
            let revision = reached(*id).max(FIRST);
            if std::mem::replace(&mut watch.is_quiet, true) && revision >= watch.after {
                watch.after = revision;
                self.waiting.push_back(Waiting::for_events(*id, revision));
            }
        }
    }

    /// Whether enough events wait for a full response. Send them before you add more.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes >= self.message_bytes
    }

    /// Takes the next response to send.
    pub fn next_response(&mut self, origin: Origin) -> Option<Response<C>> {
        let Waiting { mut response, revision, bytes } = self.waiting.pop_front()?;
        self.bytes -= bytes;
        response.head.header = origin.header(revision);
        Some(response)
    }

    fn push(&mut self, head: WatchResponse, revision: LogIndex) {
        self.waiting.push_back(Waiting::new(head, revision));
    }
}

impl<C: Borrow<Changed>> Response<C> {
    /// Makes the events, and returns the message.
    #[must_use]
    pub fn whole(self) -> WatchResponse {
        let events = self.changes.iter().map(|(revision, changed)| event(change(changed), *revision));
        WatchResponse { events: events.collect(), ..self.head }
    }
}

/// Encodes the event of a change in protobuf. The head of a response and its events, one after the other, are
/// the encoding of the whole response.
#[must_use]
pub fn encode_event(changed: &Changed, revision: LogIndex) -> Vec<u8> {
    WatchResponse { events: vec![event(changed, revision)], ..WatchResponse::default() }.encode_to_vec()
}

impl<C> Waiting<C> {
    fn new(head: WatchResponse, revision: LogIndex) -> Waiting<C> {
        Waiting { response: Response { head, changes: Vec::new() }, revision, bytes: 0 }
    }

    /// A response without events so far. If it gets none, it reports progress.
    fn for_events(watch_id: i64, revision: LogIndex) -> Waiting<C> {
        Waiting::new(WatchResponse { watch_id, ..WatchResponse::default() }, revision)
    }

    /// Whether the response has events of this watch, and room for more.
    fn takes(&self, id: i64, bytes: usize, most: usize) -> bool {
        self.response.head.watch_id == id && !self.response.changes.is_empty() && self.bytes + bytes <= most
    }
}

fn change<C: Borrow<Changed>>(shared: &Arc<C>) -> &Changed {
    C::borrow(shared)
}

fn canceled(watch_id: i64) -> WatchResponse {
    WatchResponse { watch_id, canceled: true, ..WatchResponse::default() }
}

/// Writes an error as etcd does in this place: with the words of Go's gRPC before it.
fn reason(error: &Error) -> String {
    format!("rpc error: code = {:?} desc = {error}", error.code)
}

/// About how many bytes the event of a change has.
fn size(changed: &Changed) -> usize {
    changed.now.size() + changed.previous.as_ref().map_or(0, |previous| previous.size())
}

fn event(changed: &Changed, revision: LogIndex) -> Event {
    let changed = changed.clone();
    let prev_kv = changed.previous.map(convert::key_value);
    if !changed.deleted {
        return Event { kind: EventType::PUT, kv: Some(convert::key_value(changed.now)), prev_kv };
    }
    let kv = KeyValue { key: changed.now.key, mod_revision: revision.0.cast_signed(), ..KeyValue::default() };
    Event { kind: EventType::DELETE, kv: Some(kv), prev_kv }
}
