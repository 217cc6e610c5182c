//! Polls the members while a dashboard is open, and broadcasts the events to all open dashboards.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_fork::sync::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::cluster_state::{MemberView, Reachability};
use super::member_polling::{MemberSource, POLL_INTERVAL, PollTargets, ReportedMember};
use super::state_diff::ClusterSnapshot;
use crate::node::{AuthorizedNode, Members};
use crate::server::http::problem::{Code, Problem};

/// How many pages can watch at once.
const MAX_VIEWERS: usize = 64;
/// The longest time between two events. Events also show that the connection works.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// While only time passes, a page that gets changes gets every second event.
const IDLE_INTERVAL: Duration = Duration::from_millis(350);
/// How long the first event waits until all members have been asked.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_millis(300);

/// The source of the events, and the pages that watch them.
#[derive(Debug)]
pub(crate) struct EventFeed {
    pub(super) source: MemberSource,
    frames: watch::Sender<Option<Arc<ClusterSnapshot>>>,
    viewer_slots: Arc<Semaphore>,
    poller: Mutex<Option<JoinHandle<()>>>,
    ended: watch::Receiver<bool>,
}

/// A page that watches.
#[derive(Debug)]
pub(crate) struct Viewer {
    frames: watch::Receiver<Option<Arc<ClusterSnapshot>>>,
    ended: watch::Receiver<bool>,
    /// A node, for what the viewer may do. `None` if everybody may watch.
    node: Option<AuthorizedNode>,
    _slot: OwnedSemaphorePermit,
}

/// The latest state of the members.
#[derive(Debug)]
struct LatestViews {
    views: Mutex<Vec<MemberView>>,
    changed: Notify,
}

impl EventFeed {
    /// Creates a feed without viewers. Its streams end when `ended` becomes true or its sender is dropped.
    pub(crate) fn new(source: MemberSource, ended: watch::Receiver<bool>) -> Arc<EventFeed> {
        Arc::new(EventFeed {
            source,
            frames: watch::Sender::new(None),
            viewer_slots: Arc::new(Semaphore::new(MAX_VIEWERS)),
            poller: Mutex::default(),
            ended,
        })
    }

    /// Adds a viewer, who may do what the caller of `node` may. Call it in a tokio runtime.
    ///
    /// # Errors
    /// 429 if too many pages are watching.
    pub(crate) fn view(self: &Arc<EventFeed>, node: Option<AuthorizedNode>) -> Result<Viewer, Problem> {
        let slot = Arc::clone(&self.viewer_slots).try_acquire_owned().map_err(|_| {
            let detail =
                format!("{MAX_VIEWERS} dashboards are already connected: close one, or open another node's");
            Problem::new(Code::Overloaded, detail)
        })?;
        let mut poller = self.poller.lock();
        let mut frames = self.frames.subscribe();
        if poller.as_ref().is_none_or(JoinHandle::is_finished) {
            self.frames.send_replace(None);
            *poller = Some(tokio::spawn(Arc::clone(self).poll()));
        }
        frames.mark_changed();
        Ok(Viewer { frames, ended: self.ended.clone(), node, _slot: slot })
    }

    async fn poll(self: Arc<EventFeed>) {
        let mut views = Vec::new();
        let mut reported = Vec::new();
        loop {
            let members = self.source.members();
            let targets = Arc::new(self.source.targets(&reported));
            let Some(last) = self.poll_members(&targets, members, views, &reported).await else { return };
            reported = self.source.reported(&last).await.unwrap_or(reported);
            views = last;
        }
    }

    /// Asks these members until the list of members changes, and then returns their last known states.
    /// `before` has the states that were known before. Returns `None` once nobody is watching.
    async fn poll_members(
        self: &Arc<EventFeed>,
        targets: &Arc<PollTargets>,
        members: Option<watch::Receiver<Members>>,
        before: Vec<MemberView>,
        reported: &[ReportedMember],
    ) -> Option<Vec<MemberView>> {
        let views = targets.all.iter().map(|target| target.seen_before(&before)).collect();
        let latest = Arc::new(LatestViews { views: Mutex::new(views), changed: Notify::new() });
        let mut asking = JoinSet::new();
        for position in 0..targets.all.len() {
            asking.spawn(ask(Arc::clone(targets), Arc::clone(&latest), position));
        }
        let start = Instant::now();
        loop {
            tokio::select! {
                () = latest.changed.notified() => {}
                () = sleep(HEARTBEAT_INTERVAL) => {}
            }
            if self.stop_if_no_viewers() {
                return None;
            }
            let views = latest.views.lock().clone();
            let are_others = members.as_ref().is_some_and(|members| members.has_changed().unwrap_or(false));
            if are_others || self.source.reported(&views).await.is_some_and(|now| now != reported) {
                return Some(views);
            }
            let incomplete = views.iter().any(|view| view.reach == Reachability::Unknown);
            if incomplete && start.elapsed() < FIRST_EVENT_TIMEOUT {
                continue;
            }
            let number = self.frames.borrow().as_ref().map_or(0, |last| last.number + 1);
            self.frames.send_replace(Some(ClusterSnapshot::new(number, targets.served_by.clone(), views)));
        }
    }

    /// Whether the poller can end. The lock prevents a new viewer from relying on a poller that is about to
    /// end.
    fn stop_if_no_viewers(&self) -> bool {
        let mut poller = self.poller.lock();
        let nobody = self.frames.receiver_count() == 0;
        if nobody {
            *poller = None;
        }
        nobody
    }
}

/// Asks a member periodically.
async fn ask(targets: Arc<PollTargets>, latest: Arc<LatestViews>, position: usize) {
    let Some(target) = targets.all.get(position) else { return };
    let mut closer = Instant::now();
    loop {
        let asked = tokio::time::Instant::now();
        let before = latest.views.lock()[position].clone();
        let view = target.look(before.clone(), &mut closer).await;
        let differs_from = view.differs_from(&before);
        latest.views.lock()[position] = view;
        if differs_from {
            latest.changed.notify_one();
        }
        tokio::time::sleep_until(asked + POLL_INTERVAL).await;
    }
}

impl Viewer {
    /// Sends events to the page until the server stops, the page is closed, or its token is revoked.
    /// They are whole frames, unless the page `wants_changes`.
    pub(crate) async fn send_events(mut self, to: mpsc::Sender<Bytes>, wants_changes: bool) {
        let sees_keys = self.node.as_ref().is_none_or(AuthorizedNode::sees_all_keys);
        let mut known: Option<Arc<ClusterSnapshot>> = None;
        loop {
            tokio::select! {
                biased;
                // An error means that the server has stopped.
                _ = self.ended.wait_for(|ended| *ended) => return,
                () = to.closed() => return,
                changed = self.frames.changed() => if changed.is_err() { return },
            }
            if let Some(Err(error)) = self.node.as_ref().map(AuthorizedNode::check_admitted) {
                return drop(to.send(Problem::from(error).last_event()).await);
            }
            // A slow viewer misses events, and gets the newest one when it reads again.
            let Some(moment) = self.frames.borrow_and_update().clone() else { continue };
            let event = if wants_changes {
                let changes = moment.changes(known.as_deref(), sees_keys);
                if changes.is_idle && known.as_ref().is_some_and(|known| moment.at < known.at + IDLE_INTERVAL)
                {
                    continue;
                }
                known = Some(moment);
                changes.event
            } else {
                moment.whole(sees_keys)
            };
            if to.send(event).await.is_err() {
                return;
            }
        }
    }
}
