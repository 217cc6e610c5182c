//! Removes a shared object (from level 6). Its name stays in the replicated state, so that no leader
//! registers it again while the members still have its code. `replica/object_control.rs` has the rest.

use bytes::Bytes;

use super::{CompositeMachine, DispatchOutcome, ObjectRequest, UNKNOWN};
use crate::entry::{Entry, Payload};

impl CompositeMachine {
    pub(super) fn remove(&mut self, name: &str) -> DispatchOutcome {
        let receiver = self.receiver(ObjectRequest::To(Some(name), &[]));
        match receiver.filter(|at| self.object_queues[*at].is_in_use()) {
            Some(at) => {
                self.object_queues[at].remove();
                self.removed.insert(name.into());
                DispatchOutcome::Removed
            }
            None if self.removed.contains(name) => DispatchOutcome::Answer(Bytes::new()),
            None => DispatchOutcome::Answer(Bytes::from_static(UNKNOWN)),
        }
    }

    pub(crate) fn is_removal(&self, command: &[u8]) -> bool {
        matches!(self.addressed(command), Some(ObjectRequest::Remove(_)))
    }

    pub(crate) fn is_removal_entry(&self, entry: &Entry) -> bool {
        matches!(&entry.payload, Payload::Command(command) if self.is_removal(&command.data))
    }

    pub(crate) fn is_for_removed(&self, request: ObjectRequest<'_>) -> bool {
        matches!(request, ObjectRequest::To(Some(name), _) if self.removed.contains(name))
    }

    /// Notes that the log or a snapshot names a shared object. A replay of the store's history skips it even
    /// on a server without objects, because it may be removed later.
    pub(super) fn note_shared_object(&mut self) {
        self.has_had_shared = true;
        self.skips_objects |= self.replays_history;
    }
}
