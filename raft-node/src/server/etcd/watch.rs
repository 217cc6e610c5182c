//! Serves a stream of watches: gives each watch one of the node's watchers, and passes on its changes.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use raft_core::kv::Keys;
use raft_core::types::LogIndex;
use raft_etcd::messages::{WatchCreateRequest, WatchRequest};
use raft_etcd::watch::{MESSAGE_BYTES, Response, Stream, encode_event};
use raft_etcd::{Backend as _, Code, Error, calls};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

use super::call::{Call, ELECTION};
use super::errors::in_etcd;
use super::wire::{Duplex, Format};
use crate::api::error::RequestError;
use crate::node::watched::{Revisions, Shown};
use crate::node::{Consistency, Watcher};

/// How often a quiet watch reports its progress, if it asks for that. Kubernetes sets etcd to this time.
const PROGRESS: Duration = Duration::from_secs(5);
/// How soon a requested report of progress is tried again.
const AGAIN: Duration = Duration::from_millis(2);

/// The source of a watch's changes.
struct Source {
    id: i64,
    watcher: Watcher,
    keys: Keys,
    previous: bool,
    canceled: oneshot::Receiver<()>,
}

/// A source with its next changes. `None` if its watch has ended.
type News = Option<(Box<Source>, Result<Revisions, RequestError>)>;

/// A watch whose source waits for changes. Dropping it ends that source.
struct Watch {
    reached: Box<dyn Fn() -> LogIndex + Send + Sync>,
    _cancel: oneshot::Sender<()>,
}

struct Watches {
    call: Call,
    stream: Stream<Shown>,
    watches: BTreeMap<i64, Watch>,
    sources: FuturesUnordered<Pin<Box<dyn Future<Output = News> + Send>>>,
}

/// Serves the stream until the client ends it. The end of its requests does not end the watches.
pub(super) async fn watch(call: Call, mut duplex: Duplex) -> Result<(), Error> {
    let stream = Stream::new(MESSAGE_BYTES);
    let mut all = Watches { call, stream, watches: BTreeMap::new(), sources: FuturesUnordered::new() };
    let mut progress = interval_at(Instant::now() + PROGRESS, PROGRESS);
    progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_requests = true;
    loop {
        let mut done = Ok(());
        tokio::select! {
            requests = duplex.requests(), if has_requests => {
                let requests = requests?;
                has_requests = !requests.is_empty();
                done = all.answer(requests).await;
            }
            Some(news) = all.sources.next() => done = all.take_all(news).await,
            _ = progress.tick() => all.stream.notify_progress(|id| reached(&all.watches, id)),
            () = async { sleep(AGAIN).await }, if all.stream.owes_progress() => {}
        }
        all.stream.report_progress(|id| reached(&all.watches, id));
        let origin = all.call.origin();
        while let Some(response) = all.stream.next_response(origin) {
            push(&mut duplex, all.call.format, response);
        }
        duplex.flush().await;
        done?;
        // In JSON, all requests are in the first body. Some clients overlook that their watch was canceled,
        // and would trust it for ever.
        if all.watches.is_empty() && all.call.format == Format::Json {
            return Ok(());
        }
    }
}

/// Adds a response. In gRPC, each event is encoded once for all its watches.
fn push(duplex: &mut Duplex, format: Format, response: Response<Shown>) {
    if format == Format::Json {
        return duplex.push(&response.whole());
    }
    let events = response.changes.iter().map(|(revision, shown)| {
        shown.event.get_or_init(|| encode_event(&shown.changed, *revision)).as_slice()
    });
    duplex.push_with(&response.head, events);
}

fn reached(watches: &BTreeMap<i64, Watch>, id: i64) -> LogIndex {
    watches.get(&id).map_or(LogIndex::ZERO, |watch| (watch.reached)())
}

/// Returns a watcher's next changes.
///
/// Clients read keys and then watch them from the revision of that answer. A snapshot that an older release
/// has written lacks the changes of that revision. Some clients would then read and watch again without a
/// pause.
async fn next_of(watcher: &mut Watcher) -> Result<Revisions, RequestError> {
    let next = watcher.next_all().await;
    if matches!(next, Err(RequestError::Compacted { oldest }) if oldest.0 == watcher.revision().0 + 1) {
        Box::pin(sleep(Duration::from_secs(1))).await;
    }
    next
}

/// Returns the store's revision, after every acknowledged write if there is a leader to ask.
async fn current(call: &Call) -> Result<LogIndex, Error> {
    match timeout(ELECTION, calls::revision(call, Consistency::Linearizable)).await {
        Ok(Ok(revision)) => Ok(revision),
        Ok(Err(_)) | Err(_) => calls::revision(call, Consistency::Stale).await,
    }
}

impl Watches {
    /// Answers requests that have arrived together.
    async fn answer(&mut self, requests: Vec<WatchRequest>) -> Result<(), Error> {
        if requests.is_empty() {
            return Ok(());
        }
        let current = match requests.iter().all(|request| request.cancel_request.is_some()) {
            true => calls::revision(&self.call, Consistency::Stale).await?,
            false => current(&self.call).await?,
        };
        for request in requests {
            if let Some(create) = request.create_request {
                self.create(create, current).await?;
            } else if let Some(cancel) = request.cancel_request {
                self.stream.cancel(cancel.watch_id, current);
                self.watches.remove(&cancel.watch_id);
            } else if request.progress_request.is_some() {
                self.stream.request_progress(current);
            }
        }
        Ok(())
    }

    async fn create(&mut self, request: WatchCreateRequest, current: LogIndex) -> Result<(), Error> {
        let Some(opening) = self.stream.create(request, current) else { return Ok(()) };
        match self.open(opening.id, opening.keys.clone(), opening.since, opening.previous).await {
            Ok(()) => self.stream.opened(opening),
            // The client goes on at another node.
            Err(error) if error.code == Code::Unavailable => return Err(error),
            Err(error) => self.stream.refuse(&error, current),
        }
        Ok(())
    }

    async fn open(&mut self, id: i64, keys: Keys, since: LogIndex, previous: bool) -> Result<(), Error> {
        let watcher = self.call.node.watch_since(keys.clone(), since, previous).await.map_err(in_etcd)?;
        let (_cancel, canceled) = oneshot::channel();
        self.watches.insert(id, Watch { reached: Box::new(watcher.progress()), _cancel });
        self.wait_for(Box::new(Source { id, watcher, keys, previous, canceled }));
        Ok(())
    }

    fn wait_for(&mut self, mut source: Box<Source>) {
        self.sources.push(Box::pin(async move {
            let next = tokio::select! {
                biased;
                _ = &mut source.canceled => return None,
                next = next_of(&mut source.watcher) => next,
            };
            Some((source, next))
        }));
    }

    /// Takes these changes, and those of all other sources that have some, until a response is full.
    async fn take_all(&mut self, first: News) -> Result<(), Error> {
        let mut next = Some(first);
        while let Some(news) = next {
            match news {
                Some((source, Ok(changes))) => {
                    self.stream.add(source.id, changes);
                    self.wait_for(source);
                }
                Some((source, Err(error))) => Box::pin(self.ended(*source, error)).await?,
                None => {}
            }
            next = if self.stream.is_full() { None } else { self.sources.next().now_or_never().flatten() };
        }
        Ok(())
    }

    /// Handles the end of a watcher. An error ends the whole stream.
    async fn ended(&mut self, source: Source, error: RequestError) -> Result<(), Error> {
        let Source { id, watcher, keys, previous, .. } = source;
        let since = watcher.revision();
        drop(watcher);
        self.watches.remove(&id);
        match error {
            RequestError::Compacted { oldest } => {
                let current = calls::revision(&self.call, Consistency::Stale).await?;
                if self.stream.compacted(id, oldest, current) {
                    return Ok(());
                }
                // The watch begins after the forgotten changes.
                self.open(id, keys, oldest, previous).await
            }
            // As in etcd, the watch waits for the next leader. Many clients would not open it again.
            RequestError::NoLeader { .. } if !self.call.metadata.needs_leader => {
                self.open(id, keys, since, previous).await
            }
            // The node has one error for all callers that it does not admit any more.
            error => Err(in_etcd(self.call.node.check_admitted().err().unwrap_or(error))),
        }
    }
}
