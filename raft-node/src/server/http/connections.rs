//! Limits the number of open connections, and closes idle ones to free a slot.

use std::sync::Arc;

use raft_fork::sync::Mutex;
use raft_platform::process::{open_file_limit, raise_open_file_limit};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::request_limits::RequestLimits;
use super::timeouts::ConnectionState;
use crate::api::metrics::AtomicMetric;
use crate::settings::config::Config;

/// File descriptors that are left for the log, the peers and the host program.
const RESERVED_DESCRIPTORS: usize = 256;
/// How many connections without a slot get a response at one time. The others are closed at once.
const MAX_PENDING_REJECTIONS: usize = 64;
/// How many connections are searched for an idle one.
const EVICTION_SAMPLE: usize = 64;

/// All connections of a server.
#[derive(Debug)]
pub(crate) struct Connections {
    limit: usize,
    /// The limits on each request.
    bounds: Arc<RequestLimits>,
    /// The connections that were refused.
    pub(crate) refused: AtomicMetric,
    rejections: Arc<Semaphore>,
    table: Mutex<SlotTable>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct SlotTable {
    slots: Vec<Option<Arc<ConnectionState>>>,
    free: Vec<usize>,
    open: usize,
    /// Where the next search begins. Searches take turns through all connections.
    cursor: usize,
}

/// A connection's entry in the table. Dropping it removes the entry.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    all: Arc<Connections>,
    slot: usize,
}

impl Connections {
    /// The connections of a node.
    pub(crate) fn of_node(config: &Config) -> Arc<Connections> {
        let bounds = RequestLimits::new(&config.limits, config.max_value_bytes);
        Connections::new(limit_within_rlimit(config.limits.connections), bounds)
    }

    pub(crate) fn new(limit: usize, bounds: RequestLimits) -> Arc<Connections> {
        Arc::new(Connections {
            limit,
            bounds: Arc::new(bounds),
            refused: AtomicMetric::default(),
            rejections: Arc::new(Semaphore::new(MAX_PENDING_REJECTIONS)),
            table: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// Adds a connection. At the limit, it closes the connection that has been idle longest, among those it
    /// searches.
    ///
    /// Returns `None` if all of these have a request in flight.
    pub(crate) fn admit(self: &Arc<Self>, connection: Arc<ConnectionState>) -> Option<ConnectionSlot> {
        let mut table = self.table.lock();
        if table.open >= self.limit {
            table.longest_idle()?.evict();
        }
        table.open += 1;
        let slot = match table.free.pop() {
            Some(slot) => slot,
            None => {
                table.slots.push(None);
                table.slots.len() - 1
            }
        };
        table.slots[slot] = Some(connection);
        Some(ConnectionSlot { all: Arc::clone(self), slot })
    }

    /// Returns the limits on each request.
    pub(crate) fn bounds(&self) -> &Arc<RequestLimits> {
        &self.bounds
    }

    /// Returns the number of open connections.
    pub(crate) fn open(&self) -> usize {
        self.table.lock().open
    }

    /// Returns the most connections at once.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the right to answer a connection without a slot, unless too many others are being answered.
    pub(crate) fn rejection_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.rejections).try_acquire_owned().ok()
    }

    /// Tells all connections to finish their requests and close.
    pub(crate) fn close(&self) {
        for connection in self.table.lock().slots.iter().flatten() {
            connection.close();
        }
    }

    /// Waits until all connections are closed.
    pub(crate) async fn emptied(&self) {
        loop {
            let changed = self.changed.notified();
            if self.open() == 0 {
                return;
            }
            changed.await;
        }
    }
}

impl SlotTable {
    fn longest_idle(&mut self) -> Option<Arc<ConnectionState>> {
        let count = self.slots.len();
        let start = self.cursor;
        self.cursor = (start + EVICTION_SAMPLE) % count.max(1);
        (0..EVICTION_SAMPLE.min(count))
            .filter_map(|step| self.slots[(start + step) % count].as_ref())
            .filter_map(|connection| Some((connection.idle_since()?, connection)))
            .min_by_key(|(since, _)| *since)
            .map(|(_, connection)| Arc::clone(connection))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.all.table.lock();
        table.slots[self.slot] = None;
        table.free.push(self.slot);
        table.open -= 1;
        drop(table);
        self.all.changed.notify_waiters();
    }
}

/// Raises the limit on open files as far as allowed. Returns how many connections fit, at most `max`.
pub(crate) fn limit_within_rlimit(max: usize) -> usize {
    if let Err(error) = raise_open_file_limit() {
        tracing::debug!(%error, "the limit on open files stays as it is");
    }
    let files = open_file_limit().unwrap_or(usize::MAX);
    let fitting = files.saturating_sub(RESERVED_DESCRIPTORS).max(files / 2).min(max);
    if fitting < max {
        tracing::info!(
            connections = fitting,
            open_files = files,
            "connections are bounded by the limit on open files"
        );
    }
    fitting
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_connection_is_evicted_and_a_busy_one_is_not() {
        let all = Connections::new(2, RequestLimits::default());
        let connection = || ConnectionState::new(Arc::default());
        let busy = connection();
        let idle = connection();
        let third = connection();
        let first = all.admit(Arc::clone(&busy)).unwrap();
        let second = all.admit(Arc::clone(&idle)).unwrap();
        busy.working();
        let third_place = all.admit(Arc::clone(&third)).expect("the idle one makes room");
        assert_eq!(idle.idle_since(), None, "the idle one was told to close");
        third.working();
        drop(second);
        assert_eq!(all.open(), 2);
        assert!(all.admit(connection()).is_none(), "both are in the middle of a request");
        drop((first, third_place));
        assert_eq!(all.open(), 0);
        assert!(all.admit(connection()).is_some());
    }

    #[test]
    fn the_connections_fit_under_the_limit_on_files() {
        let limit = limit_within_rlimit(16_384);
        assert!(limit > 0 && limit < open_file_limit().unwrap_or(usize::MAX));
    }
}
