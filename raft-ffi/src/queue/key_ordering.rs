//! Keeps the calls on each key in their order. A cluster does not: after a change of leader, it may apply a
//! repeated write later than one that was sent after it.
//!
//! The calls on a key form groups: one write, or reads that follow each other. A group begins when the group
//! before it has ended.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use raft_fork::sync::Mutex;
use raft_node::node::Key;
use tokio::sync::watch;

/// The last group of each key that has calls in flight.
#[derive(Default)]
pub(super) struct KeyOrdering(Mutex<HashMap<Key, Arc<CallGroup>>>);

struct CallGroup {
    is_reads: bool,
    /// Closes when the group before this one has ended.
    earlier: Option<watch::Receiver<()>>,
    /// Dropped with the last call of this group. Created only if another group follows, which is rare.
    running: OnceLock<watch::Sender<()>>,
}

/// A call's position in the order of its key. Drop it when the call has ended.
pub(super) struct OrderTicket {
    order: Arc<KeyOrdering>,
    key: Key,
    /// `None` only while it is being dropped.
    group: Option<Arc<CallGroup>>,
}

impl KeyOrdering {
    /// Puts a call behind the earlier ones on its key.
    pub(super) fn enqueue(self: &Arc<Self>, key: Key, is_read: bool) -> OrderTicket {
        let mut groups = self.0.lock();
        let group = match groups.get(&key) {
            Some(last) if last.is_reads && is_read => Arc::clone(last),
            last => {
                let earlier = last.map(|last| last.running.get_or_init(watch::Sender::default).subscribe());
                Arc::new(CallGroup { is_reads: is_read, earlier, running: OnceLock::new() })
            }
        };
        groups.insert(key.clone(), Arc::clone(&group));
        OrderTicket { order: Arc::clone(self), key, group: Some(group) }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

impl OrderTicket {
    /// Waits until the earlier groups have ended.
    pub(super) async fn wait(&self) {
        if let Some(mut earlier) = self.group.as_ref().and_then(|group| group.earlier.clone()) {
            // Nothing is ever sent, so this returns when the channel closes.
            let _ = earlier.changed().await;
        }
    }
}

impl Drop for OrderTicket {
    fn drop(&mut self) {
        let mut groups = self.order.0.lock();
        self.group = None;
        if groups.get(&self.key).is_some_and(|last| Arc::strong_count(last) == 1) {
            groups.remove(&self.key);
        }
    }
}
