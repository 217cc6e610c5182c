//! A cache of the steps of single servers, so that each is computed once.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;

use crate::bounds::Bounds;
use crate::server::{Input, Server, StepResult};
use crate::symmetry::Permutation;

/// A scenario clears the cache once its steps have led to this many servers, which take about 500 MiB.
const MAX_SERVERS: usize = 25_000;

/// Runs the steps of servers within bounds, and remembers their results.
pub(crate) struct StepCache {
    bounds: Bounds,
    renamings: Vec<Permutation>,
    /// A server's step depends only on its own state and on the input, so each one is run once.
    known: DashMap<(u128, u64), Arc<StepResult>>,
    /// Equal servers of a scenario share their memory.
    servers: DashMap<u128, Arc<Server>>,
    count: AtomicUsize,
}

impl StepCache {
    pub(crate) fn new(bounds: Bounds) -> StepCache {
        let mut renamings = Permutation::all(bounds.servers);
        if bounds.scenario.is_some() {
            // Incarnations and the default order of messages depend on the names.
            renamings.truncate(1);
        }
        StepCache {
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

    pub(crate) fn renamings(&self) -> &[Permutation] {
        &self.renamings
    }

    /// The number of steps that were run so far.
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn run(&self, server: &Server, input: &Input, disk_answers: bool) -> Arc<StepResult> {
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
