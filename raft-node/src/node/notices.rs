//! Logs what the replica reports.

use raft_core::replica::Notice;

use super::{Explanation, explain};
use crate::disk::is_gone;

/// Logs what is wrong, and what the operator can do.
pub(super) fn complain(explanation: &Explanation) {
    tracing::warn!("{}", explanation.summary);
    for reason in &explanation.reasons {
        tracing::warn!(code = reason.code, "{}. {}", reason.detail, reason.advice);
    }
}

/// Logs what happened to the disk.
pub(super) fn tell_of_the_disk(notice: &Notice) {
    match notice {
        Notice::DiskHangs { waited } => {
            let advice = explain::HUNG_ADVICE;
            tracing::error!(
                "this node's disk has not answered for {waited:?}: until it does, the node neither leads nor \
                 votes. {advice}"
            );
        }
        Notice::DiskAnswers { waited } => {
            tracing::warn!("this node's disk has answered after {waited:?}: the node works normally again");
        }
        Notice::DiskFull { reason } if is_gone(reason) => {
            tracing::error!("this node would lose its data in a restart: {reason}. {}", explain::GONE_ADVICE);
        }
        Notice::DiskFull { reason } => {
            tracing::error!("this node's disk is full. Writes go on only if another node can lead. {reason}");
        }
        Notice::DiskHasRoom => {
            tracing::warn!("this node's disk has room again: the node works normally again")
        }
        _ => {}
    }
}

/// Logs what happened to a snapshot.
pub(super) fn tell_of_a_snapshot(notice: &Notice) {
    match notice {
        Notice::SendingSnapshot { to, index, bytes } => {
            tracing::info!(%to, %index, bytes, "sends a snapshot, from this byte on");
        }
        Notice::ReceivingSnapshot { from, index, bytes } => {
            tracing::info!(%from, %index, bytes, "receives a snapshot, from this byte on");
        }
        Notice::SnapshotInstalled { index } => {
            tracing::info!(%index, "installed a snapshot from the leader");
        }
        Notice::SnapshotNotSent { peer, reason } => {
            tracing::error!(
                %peer,
                reason,
                "a member needs this leader's snapshot, but the leader cannot read it. Transfer leadership: \
                 another node may have a readable snapshot"
            );
        }
        Notice::SnapshotNotReceived { index, reason } => {
            tracing::warn!(
                %index,
                reason,
                "this node could not use a snapshot from the leader; the transfer is tried again"
            );
        }
        Notice::SnapshotTaken { index, bytes } => tracing::info!(%index, bytes, "took a snapshot"),
        Notice::SnapshotNotTaken { index, reason } => {
            let advice = explain::SNAPSHOT_ADVICE;
            tracing::warn!(%index, "a snapshot could not be written: {reason}. {advice}");
        }
        _ => {}
    }
}
