//! The steps of single servers, each run once.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use dashmap::DashMap;

use crate::bounds::Bounds;
use crate::names::Renaming;
use crate::server::{Input, Server, Step};

/// Runs the steps of servers within bounds, and remembers their results.
pub(crate) struct Steps {
    bounds: Bounds,
    renamings: Vec<Renaming>,
    /// A server's step depends only on its own state and on the input, so each one is run once.
    known: DashMap<(u128, u64), Arc<Step>>,
}

impl Steps {
    pub(crate) fn new(bounds: Bounds) -> Steps {
        Steps { bounds, renamings: Renaming::all(bounds.servers), known: DashMap::new() }
    }

    pub(crate) fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    pub(crate) fn renamings(&self) -> &[Renaming] {
        &self.renamings
    }

    /// The number of different steps so far.
    pub(crate) fn count(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn run(&self, server: &Server, input: &Input, disk_answers: bool) -> Arc<Step> {
        let mut hasher = DefaultHasher::new();
        (input.fingerprint(), disk_answers).hash(&mut hasher);
        let key = (server.key, hasher.finish());
        if let Some(known) = self.known.get(&key) {
            return Arc::clone(&known);
        }
        let step = Arc::new(server.step(input, disk_answers, &self.renamings));
        self.known.insert(key, Arc::clone(&step));
        step
    }
}
