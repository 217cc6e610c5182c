//! The steps of single servers, each run once.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;

use crate::bounds::Bounds;
use crate::names::Renaming;
use crate::server::{Input, Server, Step};

/// A scenario forgets its steps once they have led to this many servers, which take about 500 MiB.
const MAX_SERVERS: usize = 25_000;

/// Runs the steps of servers within bounds, and remembers their results.
pub(crate) struct Steps {
    bounds: Bounds,
    renamings: Vec<Renaming>,
    /// A server's step depends only on its own state and on the input, so each one is run once.
    known: DashMap<(u128, u64), Arc<Step>>,
    /// Equal servers of a scenario share their memory.
    servers: DashMap<u128, Arc<Server>>,
    count: AtomicUsize,
}

impl Steps {
    pub(crate) fn new(bounds: Bounds) -> Steps {
        let mut renamings = Renaming::all(bounds.servers);
        if bounds.scenario.is_some() {
            // Incarnations and the default order of messages depend on the names.
            renamings.truncate(1);
        }
        Steps {
            bounds,
            renamings,
            known: DashMap::new(),
            servers: DashMap::new(),
            count: AtomicUsize::new(0),
        }
    }

    pub(crate) fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    pub(crate) fn renamings(&self) -> &[Renaming] {
        &self.renamings
    }

    /// The number of steps that were run so far.
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn run(&self, server: &Server, input: &Input, disk_answers: bool) -> Arc<Step> {
        let mut hasher = DefaultHasher::new();
        (input.fingerprint(), disk_answers).hash(&mut hasher);
        let key = (server.key, hasher.finish());
        if let Some(known) = self.known.get(&key) {
            return Arc::clone(&known);
        }
        let mut step = server.step(input, disk_answers, &self.renamings);
        self.count.fetch_add(1, Ordering::Relaxed);
        if self.bounds.scenario.is_some() {
            if self.servers.len() >= MAX_SERVERS {
                self.servers.clear();
                self.known.clear();
            }
            step.server = Arc::clone(&self.servers.entry(step.server.key).or_insert(step.server));
        }
        let step = Arc::new(step);
        self.known.insert(key, Arc::clone(&step));
        step
    }
}
