//! The procedures of `formation.rs` in which an operator makes a new cluster from an old one's data, as
//! `raft-server recover` and `restore` do.
//!
//! Old members restart only while they can reach a recovered host. Nothing else could tell them of the
//! recovery.

use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::Configuration;
use raft_core::disk::{DiskOp, SnapshotFile};
use raft_core::log::{NewCluster, Recovered, Recovery, rebuild, recover};
use raft_core::snapshot::{Header, Reader, Writer};
use raft_core::types::{ClusterId, Incarnation, LogIndex};

use super::World;
use crate::checks::restores::WritableCluster;
use crate::disk::{CrashKind, Disk};

/// After this time, a running quorum has elected a leader, and a minority has lost its own.
const ELECTION_TIME: Duration = Duration::from_secs(20);

impl World {
    /// Stops some members of a healthy cluster, and recovers one of those. The others may still be a quorum.
    pub(super) fn recover_beside_old_members(&mut self, hosts: &[usize]) {
        self.list_as_members(hosts);
        self.start_members();
        let members = self.shuffled_members();
        let (&survivor, old) = members.split_first().expect("a cluster has members");
        let cluster = self.cluster_of(survivor);
        let stopped = self.draw(1, members.len() as u64) as usize;
        members[..stopped].iter().for_each(|at| self.stop_host(*at, CrashKind::Process));
        self.pass(self.now + ELECTION_TIME);
        let has_leader = old.iter().any(|at| self.has_leader(*at));
        if has_leader {
            // `recover` refuses.
            return self.force_recovery(survivor, &members[stopped..]);
        }
        self.recover_host(survivor);
        self.start_members();
        self.disaster().members = Some(members.clone());
        self.restart_old_members(survivor, old);
        if old.len() > 1 && self.draw(0, 1) == 0 {
            // The operator keeps the old cluster instead. Its members resume without a restart.
            self.wipe_host(survivor);
            self.disaster().checks.writable = Some(WritableCluster::with_id(cluster));
            self.list_as_members(hosts);
            self.start_members();
        } else {
            self.grow_recovered_host(survivor);
        }
    }

    /// Recovers a member with `--force`. The running quorum must keep working, also after an election.
    fn force_recovery(&mut self, survivor: usize, running: &[usize]) {
        self.recover_host(survivor);
        self.start_members();
        self.disaster().members = Some(running.to_vec());
        self.allow_one_cluster();
        self.partition_for(&running[..1], &running[1..], ELECTION_TIME.as_millis() as u64);
        self.partition_for(&running[1..2], &running[2..], ELECTION_TIME.as_millis() as u64);
        self.pass(self.now + ELECTION_TIME);
        self.await_health();
    }

    /// Starts the stopped old members. The recovered host restarts once they have reached it.
    fn restart_old_members(&mut self, recovered: usize, old: &[usize]) {
        for &at in old {
            self.start_host(at);
            self.write_for(600);
        }
        self.pass_until("reaches its recovered member", |world| {
            old.iter().all(|at| world.network.is_open(*at, recovered))
        });
        (0..2).for_each(|_| self.write_for(3000));
        self.stop_host(recovered, CrashKind::Process);
        (0..2).for_each(|_| self.write_for(3000));
        self.start_host(recovered);
        self.write_for(3000);
    }

    /// Stops all members, recovers one, and grows its cluster to all of them.
    pub(super) fn recover_and_grow(&mut self, survivor: usize) {
        let members = self.serving_hosts();
        members.iter().for_each(|at| self.stop_host(*at, CrashKind::Process));
        self.recover_host(survivor);
        self.disaster().members = Some(members);
        self.grow_recovered_host(survivor);
    }

    /// Wipes the other members, and starts all with their usual peer list.
    fn grow_recovered_host(&mut self, recovered: usize) {
        let members = self.serving_hosts();
        self.stop_host(recovered, CrashKind::Process);
        members.iter().filter(|at| **at != recovered).for_each(|at| self.wipe_host(*at));
        self.list_as_members(&members);
        self.start_members_unreliably();
    }

    /// Makes a stopped host the only member of a new cluster. Only that one may acknowledge writes.
    fn recover_host(&mut self, at: usize) {
        self.log_story(|| format!("n{} is recovered", at + 1));
        let old = self.read_log(at).identity.cluster_id;
        let new = self.rebuild_disk(at, at);
        self.disaster().recovered_from.extend(old.map(|old| (at, old)));
        self.disaster().checks.writable = Some(WritableCluster::with_id(Some(new)));
        self.list_as_members(&[at]);
    }

    /// A member that is still writing its first snapshot has applied data, but no file with it.
    pub(super) fn can_back_up(&self, at: usize) -> bool {
        let log = self.read_log(at);
        log.snapshot.is_some() || !log.entries.is_empty()
    }

    /// Restores a backup of a member on a stopped host. Its settings stay.
    pub(super) fn restore_backup(&mut self, at: usize, source: usize) {
        self.log_story(|| format!("n{} is restored from a backup of n{}", at + 1, source + 1));
        self.rebuild_disk(at, source);
    }

    fn read_log(&self, at: usize) -> Recovered {
        let node = &self.nodes[at];
        match recover(&node.disk.seen(), &node.id, self.plan.log) {
            Ok(Recovery::Found(found)) => *found,
            _ => panic!("n{} has no log", at + 1),
        }
    }

    /// Gives a host the disk of a new cluster of one, with the data of `source`. Returns that cluster.
    fn rebuild_disk(&mut self, at: usize, source: usize) -> ClusterId {
        let old = self.read_log(source);
        let id = self.nodes[at].id.clone();
        let incarnations = [(id.clone(), Incarnation(self.disaster().rng.next()))].into();
        let configuration = Configuration::with_addresses(self.peer_list_of(&[at])).naming(&incarnations);
        let cluster_id = ClusterId(self.disaster().rng.next().into());
        let new = NewCluster { cluster_id, configuration, incarnations, term: old.hard_state.term };
        let mut disk = Disk::default();
        if let Some(snapshot) = old.snapshot {
            let file = SnapshotFile::Whole(snapshot.index).file_name();
            let content = copy_snapshot(&file, &self.nodes[source].disk.seen()[&file], &new);
            disk.repair(&[DiskOp::Replace { file, content }]);
        }
        for batch in rebuild(old.old_log(), &id, &new, self.plan.log).expect("the log names a cluster") {
            disk.repair(&batch);
        }
        self.nodes[at].disk = disk;
        cluster_id
    }
}

/// Returns a snapshot's file with the header of a new cluster.
fn copy_snapshot(file: &str, content: &[u8], to: &NewCluster) -> Bytes {
    let mut reader = Reader::new(file.to_owned());
    reader.feed(Bytes::copy_from_slice(content));
    let old = reader.header().expect("the file is intact").expect("the file is complete").clone();
    let configuration = to.configuration.clone();
    let header = Header { cluster_id: to.cluster_id, configuration_index: LogIndex(1), configuration, ..old };
    let mut writer = Writer::new(&header);
    while let Some(piece) = reader.next_piece().expect("the file is intact") {
        writer.piece(&piece);
    }
    writer.finish();
    writer.take()
}
