//! How the round in a message also carries the id of its term (`lineage.rs`).

use super::{Message, Round};
use crate::lineage::TermId;
use crate::types::Term;

/// The low bits of a [`Round`] count heartbeats. In messages, the bits above them carry the term's id.
const COUNTER_BITS: u32 = u64::BITS - TermId::BITS;

impl Round {
    /// The last round that a leader can begin in its term.
    pub(crate) const LAST: Round = Round((1 << COUNTER_BITS) - 1);

    /// The round's number, without the id of the term that a message adds to it.
    #[must_use]
    pub(crate) fn number(self) -> u64 {
        self.0 & Round::LAST.0
    }

    pub(crate) fn add_term_id(&mut self, id: TermId) {
        self.0 = self.number() | u64::from(id.0) << COUNTER_BITS;
    }

    /// A peer that holds a lower version sends none.
    pub(crate) fn term_id(self) -> Option<TermId> {
        let id = (self.0 >> COUNTER_BITS) as u32;
        (id != 0).then_some(TermId(id))
    }
}

impl Message {
    #[inline]
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(self, Message::AppendEntries(_) | Message::InstallSnapshot(_))
    }

    /// The term and the round of a message that replicates the log, or of the response to one.
    #[inline]
    pub(crate) fn round_mut(&mut self) -> Option<(Term, &mut Round)> {
        match self {
            Message::AppendEntries(append) => Some((append.term, &mut append.round)),
            Message::AppendReply(reply) => Some((reply.term, &mut reply.round)),
            Message::InstallSnapshot(install) => Some((install.term, &mut install.round)),
            Message::InstallReply(reply) => Some((reply.term, &mut reply.round)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_carries_any_term_id() {
        for id in [0, 1 << 50, u64::MAX].map(TermId::from_random) {
            let mut round = Round::LAST;
            round.add_term_id(id);
            assert_eq!((round.term_id(), round.number()), (Some(id), Round::LAST.0));
        }
    }
}
