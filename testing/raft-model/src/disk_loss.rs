//! What the rules demand of a server whose disk was wiped or rolled back.

use raft_core::message::Message;
use raft_core::types::{FrameSeq, Incarnation};

use crate::rules::{Rule, Violation};
use crate::server::{Input, Output, Server, StepResult};
use crate::symmetry::ServerIndex;

/// The loss of a server's disk, or of its latest writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DiskLoss {
    pub(crate) server: ServerIndex,
    /// The server's incarnation and run before the loss.
    pub(crate) incarnation: Incarnation,
    run: u64,
    /// The last frame that survived.
    kept: FrameSeq,
    warning: RollbackWarning,
    /// Whether the server voted or acknowledged entries before any peer had told it of the rollback.
    took_part_unwarned: bool,
}

/// Whether a peer has told the server of its rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RollbackWarning {
    None,
    /// A crash may still undo it, because the disk is slow.
    Received,
    Durable,
}

impl DiskLoss {
    pub(crate) fn new(server: ServerIndex, before: &Server, after: &Server) -> DiskLoss {
        DiskLoss {
            server,
            incarnation: before.view.incarnation,
            run: before.view.run.id,
            kept: after.view.run.began,
            warning: RollbackWarning::None,
            took_part_unwarned: false,
        }
    }

    /// Follows a step of the server, and checks [`Rule::RollbackRemembered`].
    pub(crate) fn check(&mut self, input: &Input, step: &StepResult) -> Result<(), Violation> {
        let view = &step.server.view;
        if view.incarnation != self.incarnation {
            return Ok(());
        }
        self.warning = match (self.warning, input) {
            (RollbackWarning::None, Input::Receive(packet)) if self.is_shown_by(&packet.message) => {
                RollbackWarning::Received
            }
            (RollbackWarning::Received, Input::Restart { .. }) => RollbackWarning::None,
            (warning, _) => warning,
        };
        if self.warning == RollbackWarning::Received && !step.server.waits_for_disk() {
            self.warning = RollbackWarning::Durable;
        }
        if self.warning == RollbackWarning::None {
            let takes_part =
                |output: &Output| matches!(output, Output::Send(packet) if packet.counts_for_quorum());
            self.took_part_unwarned |= step.outputs.iter().any(takes_part);
        } else if view.is_admitted {
            let how =
                format!("{} was told of its rollback, and may vote with its old incarnation", self.server);
            return Err(Violation { rule: Rule::RollbackRemembered, how });
        }
        Ok(())
    }

    fn is_shown_by(&self, message: &Message) -> bool {
        let Message::Disks { disks, .. } = message else { return false };
        let record = disks.of(&self.server.id()).filter(|record| record.incarnation == self.incarnation);
        record.is_some_and(|it| it.rolled_back || (it.run.id == self.run && it.run.durable > self.kept))
    }

    /// Whether the protocol does not promise this rule any more. Before a server can know of its rollback,
    /// it may vote twice, elect a leader that lacks committed entries, or let a deposed leader commit.
    pub(crate) fn excuses(&self, rule: Rule) -> bool {
        self.took_part_unwarned
            && matches!(
                rule,
                Rule::OneVote | Rule::LeaderCompleteness | Rule::StateMachineSafety | Rule::FreshRead
            )
    }
}
