//! Hands changes to the watchers of their keys.
//!
//! Watchers of the same keys form a group, and share each batch. So a further watcher costs the event loop
//! one step for a batch, not one for each change.

use std::cell::{Cell, LazyCell};
use std::sync::Arc;

use raft_core::cache;
use raft_core::kv::Change;

use super::batch::Picked;
use super::index::Index;
use super::queue::{Watched, is_too_large};

/// All watchers. No group is empty.
#[derive(Debug, Default)]
pub(super) struct Groups(Index<Group>);

#[derive(Debug)]
struct Group {
    watchers: Vec<Arc<Watched>>,
    previous: bool,
    /// The group's position in the result of [`Groups::pick`], while changes are handed out.
    position: Cell<Option<usize>>,
}

/// What it took to hand out changes.
#[derive(Debug, Default)]
pub(crate) struct Handed {
    /// How many watchers got something.
    pub(crate) watchers: u32,
    /// How many revisions they got in all.
    pub(crate) revisions: u64,
    /// How many bytes they got in all.
    pub(crate) bytes: u64,
}

impl Groups {
    pub(super) fn add(&mut self, watched: &Arc<Watched>) {
        match self.of(watched) {
            Some(group) => group.watchers.push(Arc::clone(watched)),
            None => {
                let watchers = vec![Arc::clone(watched)];
                let group = Group { watchers, previous: watched.previous, position: Cell::new(None) };
                self.0.add(&watched.keys, group);
            }
        }
    }

    pub(super) fn remove(&mut self, watched: &Arc<Watched>) {
        if let Some(group) = self.of(watched) {
            group.watchers.retain(|other| !Arc::ptr_eq(other, watched));
            self.0.remove(&watched.keys, |group| group.watchers.is_empty());
        }
    }

    fn of(&mut self, watched: &Watched) -> Option<&mut Group> {
        self.0.find(&watched.keys, |group| group.watchers.first().is_some_and(|one| one.is_like(watched)))
    }

    pub(super) fn watchers(&self) -> impl Iterator<Item = &Arc<Watched>> {
        self.0.all().flat_map(|group| &group.watchers)
    }

    pub(super) fn hand_out<'a>(&self, changes: impl Iterator<Item = &'a Change>) -> Handed {
        let mut handed = Handed::default();
        for (group, picked) in self.pick(changes) {
            group.position.set(None);
            // Watchers that read the history need none.
            let batch = LazyCell::new(|| if is_too_large(&picked) { None } else { picked.batch() });
            for watched in group.watchers.iter().filter(|one| one.queue().add(&picked, || batch.as_ref())) {
                watched.wake();
                handed.watchers += 1;
                handed.revisions += picked.revisions;
                handed.bytes += picked.bytes as u64;
            }
        }
        handed
    }

    /// Returns the groups that watch any of these changes, each with its own.
    fn pick<'a>(&self, mut changes: impl Iterator<Item = &'a Change>) -> Vec<(&Group, Picked<'a>)> {
        let mut all: Vec<(&Group, Picked<'_>)> = Vec::new();
        let mut next = Vec::new();
        loop {
            next.extend(changes.by_ref().take(cache::TOGETHER));
            if next.is_empty() {
                return all;
            }
            // Changes that have waited are no longer in the processor's cache.
            cache::load(next.iter().map(|change| change.command()), 1);
            for change in next.drain(..) {
                self.0.each(change.key(), |group| {
                    let position = group.position.get().unwrap_or(all.len());
                    if group.position.replace(Some(position)).is_none() {
                        all.push((group, Picked::new(group.previous)));
                    }
                    let (_, picked) = &mut all[position];
                    if !is_too_large(picked) {
                        picked.push(change);
                    }
                });
            }
        }
    }
}
