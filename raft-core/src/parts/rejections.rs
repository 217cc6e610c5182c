//! Rejects a leader-executed command that does not return (from level 6).
//!
//! Such a command has no outcome, so the leader may decide one without its object: it appends a rejection
//! with the caller's response. Whichever comes first in the log counts, a record or a rejection. No object
//! gets a rejected command. The rest of its batch may depend on it, and is prepared again.

use alloc::collections::BTreeMap;

use bytes::Bytes;

use super::ObjectQueue;
use crate::types::{LogIndex, Term};

/// The rejections of one object's commands.
#[derive(Debug, Default)]
pub(super) struct Rejections {
    /// The responses of the rejected commands that are still queued.
    pub(super) responses: BTreeMap<LogIndex, Bytes>,
    /// The last command whose rejection this server has appended, and the term in which it did.
    appended: Option<(LogIndex, Term)>,
}

impl ObjectQueue {
    pub(super) fn is_undecided(&self, index: LogIndex) -> bool {
        self.records.as_ref().is_some_and(|records| records.lacks_record(index))
    }

    /// Discards the batch that is being prepared. `leads` is the term if this server appends a rejection.
    pub(crate) fn time_out(&mut self, index: LogIndex, leads: Option<Term>) {
        self.rejections.appended = leads.map(|term| (index, term));
        if let Some(records) = &mut self.records {
            records.abandon_preparation();
        }
    }

    /// Whether the leader of this term must not prepare, because its rejection is not committed yet.
    pub(super) fn awaits_rejection(&self, term: Term) -> bool {
        self.rejections.appended.is_some_and(|(index, of)| of == term && self.is_undecided(index))
    }

    /// Takes a rejection from the log, if it is for an undecided command of this object.
    pub(super) fn reject(&mut self, index: LogIndex, response: &[u8]) {
        if let Some(records) = self.records.as_mut().filter(|records| records.lacks_record(index)) {
            records.completed(index, response);
            self.rejections.responses.insert(index, Bytes::copy_from_slice(response));
        }
    }
}
