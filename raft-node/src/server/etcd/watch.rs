//! Serves a stream of watches: gives each watch one of the node's watchers, and passes on its changes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use raft_core::kv::Keys;
use raft_core::types::LogIndex;
use raft_etcd::messages::{WatchCreateRequest, WatchRequest};
use raft_etcd::watch::{MESSAGE_BYTES, Response, Stream};
use raft_etcd::{Backend as _, Code, Error, calls};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

use super::call::{Call, ELECTION_WAIT};
use super::codec::{BidiStream, Format};
use crate::api::error::RequestError;
use crate::node::watchers::WatchNotifier;
use crate::node::{Consistency, Watcher};
use crate::server::memory_budget::Reservation;

/// How often a quiet watch reports its progress, if it asks for that. Kubernetes sets etcd to this time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How soon a requested report of progress is tried again.
const PROGRESS_RETRY: Duration = Duration::from_millis(2);
/// About how many bytes go to the connection at once.
const BATCH_BYTES: usize = 128 << 10;

/// How long a watch waits before it reports that it has just missed the history. Clients read keys and then
/// watch them from the revision of that answer. A snapshot that an older release has written lacks the
/// changes of that revision. Some clients would then read and watch again without a pause.
const COMPACTED_DELAY: Duration = Duration::from_secs(1);

/// The source of a watch's changes.
struct WatchSource {
    watcher: Watcher,
    keys: Keys,
    previous: bool,
    has_waited: bool,
}

struct Watches {
    call: Call,
    stream: Stream,
    sources: BTreeMap<i64, WatchSource>,
    /// The ids of the sources that are ready. A source may be gone when its id arrives.
    ready_sender: mpsc::UnboundedSender<i64>,
    ready: mpsc::UnboundedReceiver<i64>,
}

/// Serves the stream until the client ends it. The end of its requests does not end the watches.
pub(super) async fn watch(call: Call, mut duplex: BidiStream) -> Result<(), Error> {
    let (ready_sender, ready) = mpsc::unbounded_channel();
    let mut all =
        Watches { call, stream: Stream::new(MESSAGE_BYTES), sources: BTreeMap::new(), ready_sender, ready };
    let mut progress = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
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
            Some(id) = all.ready.recv() => done = all.take_all(id, &mut duplex.unsent.reservation).await,
            _ = progress.tick() => all.stream.notify_progress(|id| reached(&all.sources, id)),
            () = async { sleep(PROGRESS_RETRY).await }, if all.stream.owes_progress() => {}
        }
        all.stream.report_progress(|id| reached(&all.sources, id));
        let origin = all.call.origin();
        while let Some(response) = all.stream.next_response(origin) {
            push(&mut duplex, all.call.format, response);
        }
        duplex.flush().await;
        done?;
        // In JSON, all requests are in the first body. Some clients overlook that their watch was canceled,
        // and would trust it forever.
        if all.sources.is_empty() && all.call.format == Format::Json {
            return Ok(());
        }
    }
}

fn push(duplex: &mut BidiStream, format: Format, response: Response) {
    match format {
        Format::Grpc => duplex.push_with(&response.head, response.events),
        Format::Json => duplex.push(&response.whole()),
    }
}

fn reached(sources: &BTreeMap<i64, WatchSource>, id: i64) -> LogIndex {
    sources.get(&id).map_or(LogIndex::ZERO, |source| source.watcher.revision())
}

/// Returns the store's revision, after every acknowledged write if there is a leader to ask.
async fn current(call: &Call) -> Result<LogIndex, Error> {
    match timeout(ELECTION_WAIT, calls::revision(call, Consistency::Linearizable)).await {
        Ok(Ok(revision)) => Ok(revision),
        Ok(Err(_)) | Err(_) => calls::revision(call, Consistency::Stale).await,
    }
}

impl Watches {
    /// Handles requests that have arrived together.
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
                self.sources.remove(&cancel.watch_id);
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
            // The client continues at another node.
            Err(error) if error.code == Code::Unavailable => return Err(error),
            Err(error) => self.stream.refuse(&error, current),
        }
        Ok(())
    }

    async fn open(&mut self, id: i64, keys: Keys, since: LogIndex, previous: bool) -> Result<(), Error> {
        let notifier = Some(WatchNotifier { sender: self.ready_sender.clone(), id });
        let watcher = self.call.node.watch_since(keys.clone(), since, previous, notifier).await?;
        self.sources.insert(id, WatchSource { watcher, keys, previous, has_waited: false });
        Ok(())
    }

    /// Takes the changes of this source, and of all others that have some, until enough wait to be sent.
    /// Waits for memory before it encodes them.
    async fn take_all(&mut self, first: i64, reservation: &mut Option<Reservation>) -> Result<(), Error> {
        let mut next = Some(first);
        while let Some(id) = next {
            if let Some(WatchSource { watcher, .. }) = self.sources.get_mut(&id) {
                let batches = watcher.take_all();
                let bytes = self.stream.bytes() + batches.iter().map(|batch| batch.bytes).sum::<usize>();
                self.call.service.budgets.responses.resize(reservation, bytes).await;
                batches.iter().for_each(|batch| self.stream.add(id, batch.events()));
                if let Err(error) = watcher.request_more().await {
                    Box::pin(self.ended(id, error)).await?;
                }
            }
            next = if self.stream.bytes() < BATCH_BYTES { self.ready.try_recv().ok() } else { None };
        }
        Ok(())
    }

    /// Handles the end of a watcher. An error ends the whole stream.
    async fn ended(&mut self, id: i64, error: RequestError) -> Result<(), Error> {
        let Some(source) = self.sources.remove(&id) else { return Ok(()) };
        let since = source.watcher.revision();
        if error == (RequestError::Compacted { oldest: since.next() }) && !source.has_waited {
            self.sources.insert(id, WatchSource { has_waited: true, ..source });
            let ready_sender = self.ready_sender.clone();
            tokio::spawn(sleep(COMPACTED_DELAY).map(move |()| ready_sender.send(id)));
            return Ok(());
        }
        let WatchSource { watcher, keys, previous, .. } = source;
        drop(watcher);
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
            RequestError::NoLeader { .. } if self.call.waits_for_leader() => {
                self.open(id, keys, since, previous).await
            }
            // The node has one error for all callers that it does not admit any more.
            error => Err(self.call.node.check_admitted().err().unwrap_or(error).into()),
        }
    }
}
