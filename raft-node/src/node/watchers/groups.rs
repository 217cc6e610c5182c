//! Dispatches changes to the watchers of their keys.
//!
//! Watchers of the same keys form a group, and share each batch. So a further watcher costs the event loop
//! one step for a batch, not one for each change.

use std::cell::{Cell, LazyCell};
use std::sync::Arc;

use raft_core::kv::Change;

use super::batch::SelectedChanges;
use super::index::WatcherIndex;
use super::queue::{Subscription, is_too_large};

/// All watchers. No group is empty.
#[derive(Debug, Default)]
pub(super) struct WatcherGroups(WatcherIndex<WatcherGroup>);

#[derive(Debug)]
struct WatcherGroup {
    watchers: Vec<Arc<Subscription>>,
    previous: bool,
    /// The group's position in the result of [`WatcherGroups::pick`], while changes are dispatched.
    position: Cell<Option<usize>>,
}

/// The amount of work in one dispatch.
#[derive(Debug, Default)]
pub(crate) struct DispatchCounts {
    /// How many watchers got something.
    pub(crate) watchers: u32,
    /// How many revisions they got in all.
    pub(crate) revisions: u64,
    /// How many bytes they got in all.
    pub(crate) bytes: u64,
}

impl WatcherGroups {
    pub(super) fn add(&mut self, subscription: &Arc<Subscription>) {
        match self.of(subscription) {
            Some(group) => group.watchers.push(Arc::clone(subscription)),
            None => {
                let watchers = vec![Arc::clone(subscription)];
                let group =
                    WatcherGroup { watchers, previous: subscription.previous, position: Cell::new(None) };
                self.0.add(&subscription.keys, group);
            }
        }
    }

    pub(super) fn remove(&mut self, subscription: &Arc<Subscription>) {
        if let Some(group) = self.of(subscription) {
            group.watchers.retain(|other| !Arc::ptr_eq(other, subscription));
            self.0.remove(&subscription.keys, |group| group.watchers.is_empty());
        }
    }

    fn of(&mut self, subscription: &Subscription) -> Option<&mut WatcherGroup> {
        self.0.find(&subscription.keys, |group| {
            group.watchers.first().is_some_and(|one| one.is_like(subscription))
        })
    }

    pub(super) fn watchers(&self) -> impl Iterator<Item = &Arc<Subscription>> {
        self.0.all().flat_map(|group| &group.watchers)
    }

    pub(super) fn dispatch<'a>(&self, changes: impl Iterator<Item = &'a Change>) -> DispatchCounts {
        let mut counts = DispatchCounts::default();
        for (group, selected) in self.pick(changes) {
            group.position.set(None);
            // Watchers that read the history need none.
            let batch = LazyCell::new(|| if is_too_large(&selected) { None } else { selected.batch() });
            for subscription in &group.watchers {
                let must_wake = subscription.queue().add(&selected, || batch.as_ref());
                if !must_wake {
                    continue;
                }
                subscription.wake();
                counts.watchers += 1;
                counts.revisions += selected.revisions;
                counts.bytes += selected.bytes as u64;
            }
        }
        counts
    }

    /// Returns the groups that watch any of these changes, each with its own.
    fn pick<'a>(
        &self,
        changes: impl Iterator<Item = &'a Change>,
    ) -> Vec<(&WatcherGroup, SelectedChanges<'a>)> {
        let mut all: Vec<(&WatcherGroup, SelectedChanges<'_>)> = Vec::new();
        for change in changes {
            self.0.each(change.key(), |group| {
                let position = group.position.get().unwrap_or(all.len());
                if group.position.replace(Some(position)).is_none() {
                    all.push((group, SelectedChanges::new(group.previous)));
                }
                let (_, selected) = &mut all[position];
                if !is_too_large(selected) {
                    selected.push(change);
                }
            });
        }
        all
    }
}
