//! Asks the members for their state while any page is watching, and sends the same events to all pages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_fork::sync::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::changes::Moment;
use super::frame::{Reach, View};
use super::watching::{EVERY, Source, Targets, Told};
use crate::node::{Members, Node};
use crate::server::http::problem::{Code, Problem};

/// How many pages can watch at once.
const VIEWERS: usize = 64;
/// The longest time between two events. Events also show that the connection works.
const BEAT: Duration = Duration::from_millis(200);
/// While only time passes, a page that gets changes gets every second event.
const IDLE: Duration = Duration::from_millis(350);
/// How long the first event waits until all members have been asked.
const FIRST: Duration = Duration::from_millis(300);

/// The source of the events, and the pages that watch them.
#[derive(Debug)]
pub(crate) struct Feed {
    source: Source,
    frames: watch::Sender<Option<Arc<Moment>>>,
    places: Arc<Semaphore>,
    poller: Mutex<Option<JoinHandle<()>>>,
    ended: watch::Receiver<bool>,
}

/// A page that watches.
#[derive(Debug)]
pub(crate) struct Viewer {
    frames: watch::Receiver<Option<Arc<Moment>>>,
    ended: watch::Receiver<bool>,
    /// A node, for what the viewer may do. `None` if everybody may watch.
    node: Option<Node>,
    _place: OwnedSemaphorePermit,
}

/// The latest state of the members.
#[derive(Debug)]
struct Board {
    views: Mutex<Vec<View>>,
    news: Notify,
}

impl Feed {
    /// Creates a feed without viewers. Its streams end when `ended` becomes true or its sender is dropped.
    pub(crate) fn new(source: Source, ended: watch::Receiver<bool>) -> Arc<Feed> {
        Arc::new(Feed {
            source,
            frames: watch::Sender::new(None),
            places: Arc::new(Semaphore::new(VIEWERS)),
            poller: Mutex::default(),
            ended,
        })
    }

    /// Adds a viewer, who may do what the caller of `node` may. Call it in a tokio runtime.
    ///
    /// # Errors
    /// 429 if too many pages are watching.
    pub(crate) fn view(self: &Arc<Feed>, node: Option<Node>) -> Result<Viewer, Problem> {
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| {
            let detail = format!("{VIEWERS} dashboards watch already: close one, or open another node's");
            Problem::new(Code::Overloaded, detail)
        })?;
        let mut poller = self.poller.lock();
        let mut frames = self.frames.subscribe();
        if poller.as_ref().is_none_or(JoinHandle::is_finished) {
            self.frames.send_replace(None);
            *poller = Some(tokio::spawn(Arc::clone(self).poll()));
        }
        frames.mark_changed();
        Ok(Viewer { frames, ended: self.ended.clone(), node, _place: place })
    }

    async fn poll(self: Arc<Feed>) {
        let mut views = Vec::new();
        let mut told = Vec::new();
        loop {
            let members = self.source.members();
            let targets = Arc::new(self.source.targets(&told));
            let Some(last) = self.poll_those(&targets, members, views, &told).await else { return };
            told = self.source.told(&last).await.unwrap_or(told);
            views = last;
        }
    }

    /// Asks these members until the list of members changes, and then returns their last known states.
    /// `before` has the states that were known before. Returns `None` once nobody is watching.
    async fn poll_those(
        self: &Arc<Feed>,
        targets: &Arc<Targets>,
        members: Option<watch::Receiver<Members>>,
        before: Vec<View>,
        told: &[Told],
    ) -> Option<Vec<View>> {
        let views = targets.all.iter().map(|target| target.seen_before(&before)).collect();
        let board = Arc::new(Board { views: Mutex::new(views), news: Notify::new() });
        let mut asking = JoinSet::new();
        for position in 0..targets.all.len() {
            asking.spawn(ask(Arc::clone(targets), Arc::clone(&board), position));
        }
        let start = Instant::now();
        loop {
            tokio::select! {
                () = board.news.notified() => {}
                () = sleep(BEAT) => {}
            }
            if self.nobody_looks() {
                return None;
            }
            let views = board.views.lock().clone();
            let are_others = members.as_ref().is_some_and(|members| members.has_changed().unwrap_or(false));
            if are_others || self.source.told(&views).await.is_some_and(|now| now != told) {
                return Some(views);
            }
            let incomplete = views.iter().any(|view| view.reach == Reach::Unknown);
            if incomplete && start.elapsed() < FIRST {
                continue;
            }
            let number = self.frames.borrow().as_ref().map_or(0, |last| last.number + 1);
            self.frames.send_replace(Some(Moment::new(number, targets.served_by.clone(), views)));
        }
    }

    /// Whether the poller can end. The lock prevents a new viewer from relying on a poller that is about to
    /// end.
    fn nobody_looks(&self) -> bool {
        let mut poller = self.poller.lock();
        let nobody = self.frames.receiver_count() == 0;
        if nobody {
            *poller = None;
        }
        nobody
    }
}

/// Asks a member again and again.
async fn ask(targets: Arc<Targets>, board: Arc<Board>, position: usize) {
    let Some(target) = targets.all.get(position) else { return };
    let mut closer = Instant::now();
    loop {
        let asked = tokio::time::Instant::now();
        let before = board.views.lock()[position].clone();
        let view = target.look(before.clone(), &mut closer).await;
        let is_news = view.is_news(&before);
        board.views.lock()[position] = view;
        if is_news {
            board.news.notify_one();
        }
        tokio::time::sleep_until(asked + EVERY).await;
    }
}

impl Viewer {
    /// Sends events to the page until the server stops, the page is closed, or its token is revoked.
    /// They are whole frames, unless the page `wants_changes`.
    pub(crate) async fn pass_on(mut self, to: mpsc::Sender<Bytes>, wants_changes: bool) {
        let sees_keys = self.node.as_ref().is_none_or(Node::sees_all_keys);
        let mut known: Option<Arc<Moment>> = None;
        loop {
            tokio::select! {
                biased;
                // An error means that the server has stopped.
                _ = self.ended.wait_for(|ended| *ended) => return,
                () = to.closed() => return,
                changed = self.frames.changed() => if changed.is_err() { return },
            }
            if let Some(Err(error)) = self.node.as_ref().map(Node::check_admitted) {
                return drop(to.send(Problem::from(error).last_event()).await);
            }
            // A slow viewer misses events, and gets the newest one when it reads again.
            let Some(moment) = self.frames.borrow_and_update().clone() else { continue };
            let event = if wants_changes {
                let changes = moment.changes(known.as_deref(), sees_keys);
                if changes.is_idle && known.as_ref().is_some_and(|known| moment.at < known.at + IDLE) {
                    continue;
                }
                known = Some(moment);
                changes.event
            } else {
                moment.whole()
            };
            if to.send(event).await.is_err() {
                return;
            }
        }
    }
}
