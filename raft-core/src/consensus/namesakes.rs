//! Decides which process owns a member's name, if several use it: a copy of the member's data directory, a
//! host that the member has replaced, or a server that was removed before another one joined under its name.
//!
//! Servers address each other by name, so each must talk to only one of these processes. It prefers the one
//! with the member's disk, and then the one at the configured address. It moves its own connection to that
//! process, and refuses the others. That only withholds admission: incarnations still decide whose votes
//! count.
//!
//! While the owner is down, any process is heard. But a *superseded* disk never becomes the member again from
//! another address.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Consensus, PeerIntroduction};
use crate::types::{Incarnation, LogIndex, NodeId};

/// How long a superseded disk is reported. Its process introduces itself several times a second.
const SUPERSEDED_REPORT_TIME: Duration = Duration::from_secs(3);

/// Where a peer may be, and by what to recognize its process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerRoute {
    /// The addresses to try, in this order.
    pub addresses: Vec<String>,
    /// Its address in the latest known configuration, unless this server must not use that.
    pub(super) configured: Option<String>,
    /// The incarnation by which it is a member, if that is known.
    pub(super) disk: Option<Incarnation>,
    /// Whether there is a later configuration, which may name another disk.
    pub(super) is_outdated: bool,
}

/// A process that has given a peer's name in a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerProcess {
    /// The address at which it has responded, or which it claims as a caller.
    pub address: String,
    /// A number that distinguishes it from all other processes, if its release sends one.
    pub number: Option<u64>,
    /// Its incarnation, if its release sends it.
    pub incarnation: Option<Incarnation>,
}

/// Why a caller is refused. Each variant has the address of the process that owns the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameInUse {
    /// The caller has a copy of the owner's data directory. It must not retry, because it would be accepted
    /// while the owner restarts.
    ByOriginal(String),
    /// The caller has another disk. It retries, because a later configuration may make it the owner.
    ByOtherDisk(String),
}

impl PeerRoute {
    /// The backoff after the first attempt to connect. It doubles with each failure.
    pub const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
    /// The limit of that backoff.
    pub const MAX_BACKOFF: Duration = Duration::from_millis(400);
    /// How often to look for the owner of a name, while connected to a process that may not be the owner.
    pub const OWNER_PROBE_INTERVAL: Duration = Duration::from_millis(500);
    /// How long to keep the connection to a former peer, so that it learns of its removal.
    pub const LINGER: Duration = Duration::from_secs(3);

    /// The route to a server that is not a member.
    #[must_use]
    pub fn to_former_member(address: &str) -> PeerRoute {
        PeerRoute { addresses: [address.into()].into(), ..PeerRoute::default() }
    }

    /// Of two processes, the one with the higher rank owns the name.
    fn rank(&self, incarnation: Option<Incarnation>, address: Option<&str>) -> (bool, bool) {
        let has_disk = self.disk.zip(incarnation).is_none_or(|(known, shown)| known == shown);
        (has_disk, self.configured.as_deref().is_none_or(|configured| Some(configured) == address))
    }

    fn rank_of(&self, process: &PeerProcess) -> (bool, bool) {
        self.rank(process.incarnation, Some(&process.address))
    }

    /// The addresses that a server keeps trying while it is connected to this process, because the owner may
    /// be there.
    #[must_use]
    pub fn alternatives_to(&self, connected: &PeerProcess) -> Vec<String> {
        let may_be_better = |address: &&String| self.rank(None, Some(address)) > self.rank_of(connected);
        let others = self.addresses.iter().filter(|address| **address != connected.address);
        others.filter(may_be_better).cloned().collect()
    }

    /// Whether to move a connection to a process that has responded at another address.
    #[must_use]
    pub fn prefers(&self, found: &PeerProcess, connected: &PeerProcess) -> bool {
        self.rank_of(found) > self.rank_of(connected)
    }

    /// The addresses to probe before a caller is accepted, because the owner may be there. `connected` is the
    /// process that this server's own connection leads to.
    #[must_use]
    pub fn to_probe(&self, caller: &PeerProcess, connected: Option<&PeerProcess>) -> Vec<String> {
        let is_expected = match connected {
            Some(connected) => connected.number == caller.number,
            None => self.configured.as_ref() == Some(&caller.address),
        };
        if is_expected || caller.number.is_none() {
            return Vec::new();
        }
        let mut addresses: Vec<String> =
            self.configured.iter().chain(connected.map(|process| &process.address)).cloned().collect();
        addresses.dedup();
        addresses
    }

    /// Decides whether to refuse a caller, given the processes that have responded to the probes.
    #[must_use]
    pub fn refusal(&self, caller: &PeerProcess, responders: &[PeerProcess]) -> Option<NameInUse> {
        // The address that a caller claims proves nothing: a cloned host claims that of its original.
        let found = responders.iter().find(|process| process.number == caller.number);
        let rank = self.rank(caller.incarnation, found.map(|process| process.address.as_str()));
        let is_other = |process: &&PeerProcess| process.number.is_some() && process.number != caller.number;
        let owner = responders.iter().filter(is_other).find(|process| self.rank_of(process) >= rank)?;
        if owner.incarnation.or(self.disk).is_none_or(|disk| Some(disk) == caller.incarnation) {
            return Some(NameInUse::ByOriginal(owner.address.clone()));
        }
        // The caller may be the leader, from which this server has yet to learn of the replacement.
        (!self.is_outdated).then(|| NameInUse::ByOtherDisk(owner.address.clone()))
    }
}

impl Consensus {
    /// The address of a running process that this server refuses, because it has a member's superseded disk.
    #[must_use]
    pub fn superseded_process(&self, id: &NodeId) -> Option<&str> {
        let (address, heard) = self.admission.superseded.get(id)?;
        (self.now.since(*heard) < SUPERSEDED_REPORT_TIME).then_some(address)
    }

    /// Whether a process with a member's name has a disk that the cluster has left behind, and is not at the
    /// member's address. An empty disk is not superseded, nor one that has a later configuration, nor one
    /// that `asks_for_admission` because it has a new incarnation.
    pub(super) fn is_superseded(
        &self,
        id: &NodeId,
        hello: &PeerIntroduction,
        asks_for_admission: bool,
    ) -> bool {
        let Some(member) = self.configuration().member(id) else { return false };
        let is_at_its_address = hello.address.is_empty()
            || member.address.is_empty()
            || hello.address == member.address
            || self.handshakes.has_found(id, &member.address, hello.incarnation);
        // The first members of a cluster may know no disk of a voter.
        let is_other_disk =
            self.known_incarnation(id).map_or(member.is_unnamed(), |known| known != hello.incarnation);
        is_other_disk
            && !is_at_its_address
            && !asks_for_admission
            && hello.configuration_index > LogIndex::ZERO
            && hello.configuration_index <= self.configurations.index()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process from `"ADDRESS DISK"`. Its number follows from both.
    fn process(text: &str) -> PeerProcess {
        let (address, disk) = text.split_once(' ').unwrap();
        let number = Some(text.bytes().fold(0, |sum, byte| sum * 31 + u64::from(byte)));
        PeerProcess { address: address.into(), number, incarnation: disk.parse().ok().map(Incarnation) }
    }

    /// The member is configured at `new`, with disk 2. The peer list still has `old`.
    fn route() -> PeerRoute {
        let addresses = ["new", "old"].map(String::from).into();
        PeerRoute {
            addresses,
            configured: Some("new".into()),
            disk: Some(Incarnation(2)),
            is_outdated: false,
        }
    }

    #[test]
    fn the_members_disk_and_then_the_configured_address_own_the_name() {
        let copy = |address: &str| Some(NameInUse::ByOriginal(address.into()));
        let other = |address: &str| Some(NameInUse::ByOtherDisk(address.into()));
        for (caller, responders, refusal, what) in [
            ("old 1", &["new 2"][..], other("new"), "a replaced host"),
            ("old 1", &["new ?"], other("new"), "a replaced host, beside an older release"),
            ("new 2", &["new 2", "old 1"], None, "its successor"),
            ("new 2", &["old 1"], None, "a successor that this server cannot reach"),
            ("far 2", &["new 2"], copy("new"), "a copy"),
            ("far 2", &["new ?"], copy("new"), "a copy of an older release"),
            ("far 2", &["old 2"], copy("old"), "a copy of a member that has moved"),
            ("far 2", &[], None, "a member that has moved"),
            ("far 2", &["new 3"], None, "a member whose former host has an empty disk"),
            ("new 3", &["new 3", "far 2"], other("far"), "that former host"),
            ("new 3", &["new 3", "old 1"], None, "a member with an empty disk"),
        ] {
            let responders: Vec<PeerProcess> = responders.iter().copied().map(process).collect();
            assert_eq!(route().refusal(&process(caller), &responders), refusal, "{what}");
        }
    }

    #[test]
    fn a_server_with_an_outdated_configuration_refuses_only_copies() {
        let route = PeerRoute { is_outdated: true, ..route() };
        assert_eq!(route.refusal(&process("far 3"), &[process("new 2")]), None);
        assert!(route.refusal(&process("far 2"), &[process("new 2")]).is_some());
    }

    #[test]
    fn the_expected_caller_costs_no_probe() {
        let (member, old) = (process("new 2"), process("old 1"));
        assert!(route().to_probe(&member, None).is_empty());
        assert!(route().to_probe(&member, Some(&member)).is_empty());
        assert_eq!(route().to_probe(&member, Some(&old)), ["new", "old"]);
        assert_eq!(route().to_probe(&old, None), ["new"]);
        assert_eq!(route().to_probe(&old, Some(&member)), ["new"]);
    }

    #[test]
    fn a_connection_moves_only_to_a_process_of_higher_rank() {
        for (connected, alternatives) in
            [("new 2", &[][..]), ("old 1", &["new"]), ("old 2", &["new"]), ("new 3", &["old"])]
        {
            assert_eq!(route().alternatives_to(&process(connected)), alternatives, "{connected}");
        }
        assert!(route().prefers(&process("new 2"), &process("old 2")));
        assert!(!route().prefers(&process("new 3"), &process("old 2")));
        assert!(!route().prefers(&process("old 1"), &process("new 3")));
    }
}
