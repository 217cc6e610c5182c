//! Sends a snapshot to a follower whose next entry is no longer in the leader's log (paper §7).
//!
//! The leader first asks how much of the snapshot the follower has. Then it sends the rest of the file in
//! chunks, a bounded number of bytes ahead of what the follower reports as durable. After a restart of either
//! server, a lost connection or a change of leader, it asks again: the file is the same on every server.
//! `replica/snapshots/` reads and writes the files.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::progress::{Progress, SnapshotTransfer};
use super::{Consensus, RoleState};
use crate::checksum::checksum;
use crate::disk::BackgroundError;
use crate::message::{InstallReply, InstallSnapshot, Message, Round, SnapshotChunk, SnapshotReceipt};
use crate::notice::Notice;
use crate::types::{EntryId, LogIndex, NodeId};

/// A leader stops keeping a snapshot for a follower that made no progress while the leader took more than
/// this many newer ones.
const MAX_NEWER_SNAPSHOTS: u32 = 3;

/// How a follower responds when a leader offers a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotOfferResponse {
    /// The sender is not the leader.
    Refused,
    /// This server has already committed everything in the snapshot. An older state never replaces a newer
    /// one.
    Superfluous,
    /// This server needs the snapshot.
    Wanted,
}

/// A chunk of a snapshot's file that is being read so that it can be sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct ChunkRead {
    /// The follower.
    pub(crate) to: NodeId,
    /// The last entry that the snapshot holds.
    pub(crate) snapshot: EntryId,
    /// Where the chunk begins, in bytes from the start of the file.
    pub(crate) offset: u64,
}

impl Consensus {
    /// The snapshot for a follower that needs entries which the log no longer has.
    pub(super) fn snapshot_to_send(&self) -> Option<EntryId> {
        let reaches = |snapshot: &&EntryId| self.log.follows(snapshot.index);
        self.snapshots.back().filter(reaches).copied()
    }

    /// Switches followers to the latest snapshot if the one that they were receiving is no longer kept.
    pub(crate) fn send_only_kept(&mut self) {
        let Some(latest) = self.snapshot_to_send() else { return };
        let RoleState::Leader(leadership) = &mut self.role else { return };
        for progress in leadership.progress.values_mut() {
            let is_kept = |installing: &SnapshotTransfer| self.snapshots.contains(&installing.snapshot);
            if progress.installing().is_some_and(|installing| !is_kept(installing)) {
                progress.become_snapshot(latest);
            }
        }
    }

    /// The next chunk to read from a file, for a follower whose in-flight window is not full. Followers are
    /// served round-robin: those after `last` come first.
    #[inline]
    pub(crate) fn next_chunk(&self, last: Option<&NodeId>) -> Option<ChunkRead> {
        let RoleState::Leader(leadership) = &self.role else { return None };
        leadership.progress.values().find_map(Progress::installing)?;
        let wanted = leadership.progress.iter().filter_map(|(peer, progress)| {
            let installing = progress.installing()?;
            let is_there = self.connected.contains(peer) && self.levels.can_read_log(peer);
            let sends = is_there && installing.may_send(self.now);
            sends.then_some((peer, installing))
        });
        let is_later = |peer: &NodeId| last.is_none_or(|last| peer > last);
        let (peer, installing) =
            wanted.clone().find(|(peer, _)| is_later(peer)).or_else(|| wanted.clone().next())?;
        Some(ChunkRead { to: peer.clone(), snapshot: installing.snapshot, offset: installing.next })
    }

    /// Sends a chunk that was read, unless the follower needs another one by now.
    pub(crate) fn send_chunk(&mut self, chunk: ChunkRead, data: Bytes, is_last: bool) {
        let ChunkRead { to, snapshot, offset } = chunk;
        let term = self.term();
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let round = leadership.round;
        let Some(progress) = leadership.progress.get_mut(&to) else { return };
        let Some(installing) = progress.installing_mut() else { return };
        let is_next = installing.snapshot == snapshot && installing.next == offset;
        if !is_next || !installing.may_send(self.now) || !self.connected.contains(&to) {
            return;
        }
        installing.sent(data.len() as u64, is_last);
        let sent = installing.next;
        progress.heartbeat_due = self.now + self.timing.heartbeat_interval;
        let chunk = Some(SnapshotChunk { offset, checksum: checksum(&data), data, is_last });
        self.send(&to, Message::InstallSnapshot(InstallSnapshot { term, round, snapshot, sent, chunk }));
    }

    /// Sends the offer of a snapshot, or a chunk, that a follower has requested. Replication continues.
    pub(crate) fn send_requested_snapshot(
        &mut self,
        to: &NodeId,
        snapshot: EntryId,
        chunk: Option<SnapshotChunk>,
    ) {
        let Some(round) = self.leadership().map(|leadership| leadership.round) else { return };
        let sent = chunk.as_ref().map_or(0, |chunk| chunk.offset + chunk.data.len() as u64);
        let install = InstallSnapshot { term: self.term(), round, snapshot, sent, chunk };
        self.send(to, Message::InstallSnapshot(install));
    }

    /// Handles a chunk that could not be read, because this leader's file is corrupt or gone. The leader
    /// pauses before it tries again.
    pub(crate) fn chunk_unreadable(&mut self, to: &NodeId, error: &BackgroundError) {
        let pause_until = self.now + self.timing.election_timeout_max * 10;
        let RoleState::Leader(leadership) = &mut self.role else { return };
        if let Some(installing) = leadership.progress.get_mut(to).and_then(|p| p.installing_mut()) {
            installing.pause_until = pause_until;
        }
        self.notify(Notice::SnapshotNotSent { peer: to.clone(), reason: error.reason.clone() });
    }

    /// Adds a snapshot to those that are kept.
    pub(crate) fn keep_snapshot(&mut self, snapshot: EntryId) {
        self.snapshots.push_back(snapshot);
        self.next_snapshot.take_if(|next| next.index <= snapshot.index);
        if let RoleState::Leader(leadership) = &mut self.role {
            leadership.progress.values_mut().for_each(|progress| progress.idle_snapshots += 1);
        }
    }

    /// Whether a follower still needs this snapshot and has made progress lately. It needs the snapshot while
    /// it receives it, or while it catches up through the log between this snapshot and the next. A follower
    /// in the middle of a transfer counts even when it is disconnected, because the transfer may resume.
    pub(crate) fn needs_kept(&self, snapshot: EntryId, next: LogIndex) -> bool {
        let Some(leadership) = self.leadership() else { return false };
        leadership.progress.iter().any(|(peer, progress)| {
            let needs_it = match progress.installing() {
                Some(installing) => installing.snapshot == snapshot,
                None => {
                    let catches_up = (snapshot.index..next).contains(&progress.match_index);
                    catches_up && self.connected.contains(peer)
                }
            };
            needs_it && progress.idle_snapshots <= MAX_NEWER_SNAPSHOTS
        })
    }

    /// Handles a follower's report of how much of a snapshot it has.
    pub(crate) fn handle_install_reply(&mut self, from: &NodeId, reply: &InstallReply) {
        let pause_until = self.now + self.timing.election_timeout_max * 10;
        let is_kept = self.snapshots.contains(&reply.snapshot) && self.log.follows(reply.snapshot.index);
        // This leader is taking the snapshot, or will if that entry is a mark.
        let is_pending = self.next_snapshot == Some(reply.snapshot)
            || (reply.snapshot.index > self.applied.index && self.log.holds(reply.snapshot));
        let Some(progress) = self.record_follower_contact(from, reply.term, reply.round) else { return };
        let Some(installing) = progress.installing_mut() else { return };
        let was_located = installing.is_located;
        if installing.snapshot == reply.snapshot {
            progress.received(reply.received, pause_until);
        } else if reply.received == SnapshotReceipt::Refused {
            return;
        } else if was_located {
            // Either the follower has not learned yet that it must abandon the other snapshot, or this is a
            // late response from an earlier process. Its next response will tell.
            installing.is_located = false;
            return;
        } else if is_kept {
            // The follower has a part of another snapshot, which this leader can continue.
            *installing = SnapshotTransfer::new(reply.snapshot);
            progress.received(reply.received, pause_until);
        } else if is_pending {
            return;
        } else {
            // The follower must discard its partial file. A chunk from the start of the new file tells it so.
            installing.resume_from(0);
        }
        let located = progress.installing().filter(|installing| installing.is_located && !was_located);
        if let Some(SnapshotTransfer { snapshot, next: bytes, .. }) = located.cloned() {
            self.notify(Notice::SendingSnapshot { to: from.clone(), index: snapshot.index, bytes });
        }
    }

    /// Handles a leader's offer of a snapshot.
    pub(crate) fn snapshot_offered(
        &mut self,
        from: &NodeId,
        install: &InstallSnapshot,
    ) -> SnapshotOfferResponse {
        if install.term < self.term() || self.is_led_by_another(from, install.term) {
            return SnapshotOfferResponse::Refused;
        }
        self.record_leader_contact(from, install.term);
        let RoleState::Follower(following) = &mut self.role else { unreachable!("just became a follower") };
        following.round = following.round.max(install.round);
        if install.snapshot.index <= self.commit_index {
            // Every leader has all committed entries, so up to here the logs are equal (paper Figure 3,
            // leader completeness).
            following.verified = following.verified.max(install.snapshot.index);
            following.reply_due = true;
            return SnapshotOfferResponse::Superfluous;
        }
        SnapshotOfferResponse::Wanted
    }

    /// Tells the leader how much of a snapshot this server has.
    pub(crate) fn report_received(&mut self, leader: &NodeId, snapshot: EntryId, received: SnapshotReceipt) {
        let round = match &self.role {
            RoleState::Follower(following) => following.round,
            _ => Round::default(),
        };
        let reply = InstallReply { term: self.term(), round, snapshot, received };
        self.send(leader, Message::InstallReply(reply));
    }

    /// Replaces the part of the log that a snapshot covers. If the log has the snapshot's last entry, the
    /// entries after it stay. Otherwise the whole log is discarded (paper §7, Figure 13, rules 6 and 7).
    ///
    /// # Panics
    /// When that would discard committed entries.
    pub(crate) fn install(&mut self, snapshot: EntryId) {
        if !self.log.holds(snapshot) {
            assert!(snapshot.index > self.commit_index, "what is committed is never removed");
            self.log.restart(snapshot);
            self.configurations.truncate(snapshot.index.next());
        }
        self.commit_index = self.commit_index.max(snapshot.index);
        if let RoleState::Follower(following) = &mut self.role {
            following.verified = following.verified.max(snapshot.index).min(self.log.last_index());
            following.reply_due |= following.leader.is_some();
        }
    }
}
