//! The procedures of `formation.rs` that begin on hosts without the formation rules, and so end with two
//! clusters. Once these have met, only one may acknowledge writes.

use std::time::Duration;

use super::World;
use crate::disk::CrashKind;

/// Connected servers of two clusters have met after this time. It allows for a leader's periodic report.
const MEETING_TIME: Duration = Duration::from_secs(6);

/// The two clusters cannot reach each other for this long.
const PARTITION_TIME: Duration = Duration::from_secs(30);

impl World {
    /// Splits a cluster in one of the ways that its size allows, and checks the two parts once they have met.
    pub(super) fn upgrade_a_split_cluster(&mut self, hosts: &[usize]) {
        self.disaster().checks.writable = None;
        self.disaster().without_formation_rules.extend(hosts);
        self.run_as_single_node(hosts[0]);
        self.start_host(hosts[0]);
        match hosts.len() {
            ..=3 => self.wipe_standalone_voter(hosts),
            4 | 5 => self.bootstrap_beside_first_hosts(hosts, 1),
            _ => self.bootstrap_beside_first_hosts(hosts, 2),
        }
        self.pass(self.now + MEETING_TIME);
        self.allow_one_cluster();
        (0..4).for_each(|_| self.write_for(300));
    }

    /// Lets hosts join the first one and vote. It is then wiped, and is still standalone.
    fn wipe_standalone_voter(&mut self, hosts: &[usize]) {
        self.disaster().members = Some(hosts.to_vec());
        for &at in &hosts[1..] {
            self.start_host(at);
            self.add_member(hosts, at);
        }
        self.await_health();
        self.upgrade_members();
        self.await_health();
        self.wipe_host(hosts[0]);
        self.partition_for(&hosts[..1], &hosts[1..], PARTITION_TIME.as_millis() as u64);
        self.start_host(hosts[0]);
        self.pass(self.now + PARTITION_TIME);
    }

    /// The first host adds all others, but only `count` hosts are on its side of a partition. The rest
    /// bootstrap a cluster from the peer list.
    fn bootstrap_beside_first_hosts(&mut self, hosts: &[usize], count: usize) {
        let (first, rest) = hosts.split_at(count);
        hosts[1..].iter().for_each(|at| self.add_member(first, *at));
        self.stop_host(hosts[0], CrashKind::Process);
        self.list_as_members(hosts);
        self.partition_for(first, rest, PARTITION_TIME.as_millis() as u64);
        hosts.iter().for_each(|at| self.start_host(*at));
        self.pass(self.now + PARTITION_TIME / 2);
        self.upgrade_members();
        self.pass(self.now + PARTITION_TIME / 2);
    }

    /// Restarts the members with the formation rules.
    fn upgrade_members(&mut self) {
        self.disaster().without_formation_rules.clear();
        for at in self.shuffled_members() {
            self.stop_host(at, CrashKind::Process);
            self.start_host(at);
        }
    }
}
