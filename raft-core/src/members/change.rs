//! The membership changes that an operator can request, and the configurations that they go through (paper
//! §6, dissertation §4.2, §4.3).
//!
//! A new server receives the log as a learner first, so it does not count before it can keep up (dissertation
//! §4.2.1). Voters change only through a joint configuration. The configuration itself names the remaining
//! steps of a change, so a new leader can continue from the log alone.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::configuration::{Configuration, Member, MemberRole, Promotion};
use crate::types::{Incarnation, NodeId};

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Change {
    /// Adds a server that is not a member.
    Add {
        /// The server.
        id: NodeId,
        /// The `HOST:PORT` at which the members reach it.
        address: String,
        /// If true, the server stays a learner. Otherwise it becomes a voter once it has caught up.
        learner_only: bool,
        /// Of the members that could lead, the one with the highest priority campaigns first.
        priority: u8,
    },
    /// Makes a learner a voter once it has caught up.
    Promote {
        /// The learner.
        id: NodeId,
    },
    /// Removes a member.
    Remove {
        /// The member.
        id: NodeId,
        /// Removes the member even if the leader cannot reach a majority of the remaining voters. The cluster
        /// then accepts no writes until enough of them are back.
        force: bool,
    },
    /// Replaces a voter by a server that is not a member, once that server has caught up.
    Replace {
        /// The voter.
        old: NodeId,
        /// The server.
        new: NodeId,
        /// `HOST:PORT` at which the members reach it.
        address: String,
    },
    /// Changes a member's priority.
    SetPriority {
        /// The member.
        id: NodeId,
        /// Of the members that could lead, the one with the highest priority campaigns first.
        priority: u8,
    },
    /// Changes the address at which a member is reached.
    SetAddress {
        /// The member.
        id: NodeId,
        /// `HOST:PORT`.
        address: String,
    },
}

/// Why a leader did not begin a change. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeRefused {
    /// Another change is in progress. Only one is allowed at a time (paper §6).
    #[error("another change of the members is under way: {under_way}; wait until it is done")]
    Conflict {
        /// A description of that change.
        under_way: String,
    },
    /// The leader has not committed an entry of its term yet, so it cannot know which configuration is
    /// committed. That takes only a moment. This rule prevents the bug in single-server changes that was
    /// found in 2015. A change also waits like this for the first responses of the voters that it needs.
    #[error("the leader has just been elected and has not committed an entry of its term yet; try again")]
    TermNotOpen,
    /// The server is already a member.
    #[error("{id} is already a member")]
    AlreadyMember {
        /// The server.
        id: NodeId,
    },
    /// The server is not a member.
    #[error("{id} is not a member of this cluster")]
    NoSuchMember {
        /// The server.
        id: NodeId,
    },
    /// Only a voter can be replaced.
    #[error("{id} does not vote: remove it and add the new member instead")]
    NotAVoter {
        /// The member.
        id: NodeId,
    },
    /// The cluster needs at least one voter.
    #[error("{id} is the only voter, and a cluster needs at least one: first promote another member")]
    LastVoter {
        /// The member.
        id: NodeId,
    },
    /// The leader currently reaches too few of the remaining voters.
    #[error(
        "of the {voters} voters after this change, the leader reaches {reachable}, but {needed} are needed: \
         the cluster would accept no writes until more of them are back"
    )]
    WouldLoseQuorum {
        /// The number of voters after the change.
        voters: usize,
        /// How many of them the leader reaches.
        reachable: usize,
        /// How many form a majority.
        needed: usize,
    },
    /// The cluster already has the maximum number of members.
    #[error("a cluster has at most {most} members")]
    TooManyMembers {
        /// That maximum.
        most: usize,
    },
    /// The address is not valid.
    #[error("{address:?} is not an address: give HOST:PORT, in at most {most} bytes")]
    BadAddress {
        /// The address given.
        address: String,
        /// The maximum length of an address in bytes.
        most: usize,
    },
    /// Another change revoked this one before it was done.
    #[error("another change of the members has undone this one")]
    TakenBack,
}

impl ChangeRefused {
    /// A stable name for programs.
    #[must_use]
    pub(crate) fn name(&self) -> &'static str {
        match self {
            ChangeRefused::Conflict { .. } => "conflict",
            ChangeRefused::TermNotOpen => "term_not_open",
            ChangeRefused::AlreadyMember { .. } => "already_member",
            ChangeRefused::NoSuchMember { .. } => "no_such_member",
            ChangeRefused::NotAVoter { .. } => "not_a_voter",
            ChangeRefused::LastVoter { .. } => "last_voter",
            ChangeRefused::WouldLoseQuorum { .. } => "would_lose_quorum",
            ChangeRefused::TooManyMembers { .. } => "too_many_members",
            ChangeRefused::BadAddress { .. } => "bad_address",
            ChangeRefused::TakenBack => "taken_back",
        }
    }

    /// Whether the reason is transient.
    #[must_use]
    pub(crate) fn is_passing(&self) -> bool {
        matches!(self, ChangeRefused::TermNotOpen)
    }
}

/// The progress of a change, according to a server's own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeState {
    /// The change is complete.
    Done,
    /// The change is in progress.
    UnderWay,
    /// The change is neither complete nor in progress.
    TakenBack,
}

impl Change {
    /// The progress of this change in the configuration in effect.
    #[must_use]
    pub fn state_in(&self, configuration: &Configuration) -> ChangeState {
        let member = |id: &NodeId| configuration.member(id);
        let on_its_way = |is_on_its_way: bool| {
            if is_on_its_way { ChangeState::UnderWay } else { ChangeState::TakenBack }
        };
        let done_if = |is_done: bool| if is_done { ChangeState::Done } else { ChangeState::TakenBack };
        match self {
            Change::Add { id, learner_only: true, .. } => done_if(configuration.contains(id)),
            Change::Add { id, .. } | Change::Promote { id } => match member(id) {
                Some(found) if found.role == MemberRole::Voter && !configuration.is_joint() => {
                    ChangeState::Done
                }
                found => on_its_way(found.is_some_and(Member::is_to_vote)),
            },
            Change::Remove { id, .. } => match member(id) {
                None => ChangeState::Done,
                Some(found) => on_its_way(found.role == MemberRole::Leaving),
            },
            Change::Replace { old, new, .. } => match (member(old), member(new)) {
                (_, None) => ChangeState::TakenBack,
                (None, Some(new)) if new.role == MemberRole::Voter => ChangeState::Done,
                (None, Some(new)) => on_its_way(new.promotion != Promotion::No),
                // If both vote, the new server was promoted separately, and the old one stays.
                (Some(old), Some(new)) if new.role == MemberRole::Voter => {
                    on_its_way(old.role == MemberRole::Leaving)
                }
                (Some(_), Some(new)) => on_its_way(new.promotion == Promotion::InPlaceOf(old.clone())),
            },
            Change::SetPriority { id, priority } => {
                done_if(member(id).is_some_and(|it| it.priority == *priority))
            }
            Change::SetAddress { id, address } => {
                done_if(member(id).is_some_and(|it| it.address == *address))
            }
        }
    }

    /// The member that changes. For a replacement, this is the new server.
    #[must_use]
    pub fn id(&self) -> &NodeId {
        match self {
            Change::Add { id, .. }
            | Change::Promote { id }
            | Change::Remove { id, .. }
            | Change::Replace { new: id, .. }
            | Change::SetPriority { id, .. }
            | Change::SetAddress { id, .. } => id,
        }
    }

    /// Whether this change affects the given member.
    fn is_about(&self, member: &NodeId) -> bool {
        self.id() == member || matches!(self, Change::Replace { old, .. } if old == member)
    }

    /// The first configuration of this change, or `None` if the members are already as requested.
    ///
    /// # Errors
    /// When the current configuration does not allow the change.
    pub(crate) fn begin(&self, from: &Configuration) -> Result<Option<Configuration>, ChangeRefused> {
        let member =
            |id: &NodeId| from.member(id).ok_or_else(|| ChangeRefused::NoSuchMember { id: id.clone() });
        let edited = |id: &NodeId, edit: &dyn Fn(&mut Member)| {
            let mut member = member(id)?.clone();
            edit(&mut member);
            let next = from.with(id, member);
            Ok((next != *from).then_some(next))
        };
        match self {
            Change::Add { id, address, learner_only, priority } => {
                let promotion = if *learner_only { Promotion::No } else { Promotion::Voter };
                add(from, id, address, *priority, promotion)
            }
            Change::Promote { id } => match member(id)?.role {
                MemberRole::Learner => edited(id, &|member| member.promotion = Promotion::Voter),
                MemberRole::Voter | MemberRole::Leaving => Ok(None),
            },
            Change::Remove { id, .. } => match member(id)?.role {
                MemberRole::Learner => Ok(Some(from.without(id))),
                MemberRole::Leaving => Ok(None),
                MemberRole::Voter if from.voter_count() == 1 => {
                    Err(ChangeRefused::LastVoter { id: id.clone() })
                }
                MemberRole::Voter => Ok(Some(from.removing(id))),
            },
            Change::Replace { old, new, address } => {
                let has_its_place =
                    |found: &Member| found.role == MemberRole::Voter && found.address == *address;
                let is_leaving = |found: &Member| found.role == MemberRole::Leaving;
                if from.member(new).is_some_and(has_its_place) && from.member(old).is_none_or(is_leaving) {
                    return Ok(None);
                }
                let leaves = member(old)?;
                if leaves.role != MemberRole::Voter {
                    return Err(ChangeRefused::NotAVoter { id: old.clone() });
                }
                add(from, new, address, leaves.priority, Promotion::InPlaceOf(old.clone()))
            }
            Change::SetPriority { id, priority } => edited(id, &|member| member.priority = *priority),
            Change::SetAddress { id, address } => {
                check_address(address)?;
                edited(id, &|member| member.address.clone_from(address))
            }
        }
    }
}

impl Member {
    /// Whether the member already has the role that this promotion leads to, or is on its way there.
    fn is_heading_for(&self, promotion: &Promotion) -> bool {
        match promotion {
            Promotion::No => self.is_prepared(),
            // It does not matter whose place the member takes.
            Promotion::Voter => self.is_to_vote(),
            Promotion::InPlaceOf(_) => self.promotion == *promotion,
        }
    }

    /// Whether the member was added as a plain learner, so that it can still take another member's place.
    fn is_prepared(&self) -> bool {
        self.role == MemberRole::Learner && self.promotion == Promotion::No
    }
}

/// Adds a learner, or lets an existing plain learner take a member's place. Returns `None` if this was
/// already done.
fn add(
    from: &Configuration,
    id: &NodeId,
    address: &str,
    priority: u8,
    promotion: Promotion,
) -> Result<Option<Configuration>, ChangeRefused> {
    check_address(address)?;
    let member =
        Member { address: address.into(), role: MemberRole::Learner, incarnation: None, priority, promotion };
    let takes_a_place = matches!(member.promotion, Promotion::InPlaceOf(_));
    match from.member(id) {
        Some(found) if found.address == address && found.is_heading_for(&member.promotion) => Ok(None),
        Some(found) if found.address == address && found.is_prepared() && takes_a_place => {
            Ok(Some(from.with(id, Member { incarnation: found.incarnation, ..member })))
        }
        Some(_) => Err(ChangeRefused::AlreadyMember { id: id.clone() }),
        None if from.members().len() >= Configuration::MAX_MEMBERS => {
            Err(ChangeRefused::TooManyMembers { most: Configuration::MAX_MEMBERS })
        }
        None => Ok(Some(from.with(id, member))),
    }
}

fn check_address(address: &str) -> Result<(), ChangeRefused> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    let is_port = port.and_then(|port| port.parse::<u16>().ok()).is_some_and(|port| port > 0);
    if is_port && address.len() <= Member::MAX_ADDRESS {
        return Ok(());
    }
    let given = address.chars().take(Member::MAX_ADDRESS).collect();
    Err(ChangeRefused::BadAddress { address: given, most: Member::MAX_ADDRESS })
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Add { id, address, learner_only: true, .. } => {
                write!(f, "add {id} at {address}, a learner")
            }
            Change::Add { id, address, .. } => write!(f, "add {id} at {address}"),
            Change::Promote { id } => write!(f, "promote {id}"),
            Change::Remove { id, .. } => write!(f, "remove {id}"),
            Change::Replace { old, new, address } => write!(f, "replace {old} by {new} at {address}"),
            Change::SetPriority { id, priority } => write!(f, "give {id} priority {priority}"),
            Change::SetAddress { id, address } => write!(f, "reach {id} at {address}"),
        }
    }
}

/// The configurations that a change goes through.
impl Configuration {
    /// Adds or replaces one member.
    pub(crate) fn with(&self, id: &NodeId, member: Member) -> Configuration {
        let mut next = self.clone();
        next.members.insert(id.clone(), member);
        next
    }

    /// Removes a member that does not vote.
    pub(crate) fn without(&self, id: &NodeId) -> Configuration {
        let mut next = self.clone();
        next.members.remove(id);
        next
    }

    /// Returns the joint configuration from the current voters to those after `edit`.
    fn joint(&self, edit: impl FnOnce(&mut Configuration)) -> Configuration {
        let mut next = self.clone();
        next.outgoing = self.voters().cloned().collect();
        edit(&mut next);
        next
    }

    /// Returns the joint configuration in which a voter leaves.
    pub(crate) fn removing(&self, id: &NodeId) -> Configuration {
        self.joint(|next| next.leaves(id))
    }

    fn leaves(&mut self, id: &NodeId) {
        if let Some(member) = self.members.get_mut(id).filter(|member| member.role == MemberRole::Voter) {
            member.role = MemberRole::Leaving;
        }
    }

    /// Returns the joint configuration in which a learner becomes a voter, in another member's place if it is
    /// promoted so.
    pub(crate) fn promoting(&self, id: &NodeId) -> Configuration {
        self.joint(|next| {
            let Some(member) = next.members.get_mut(id) else { return };
            member.role = MemberRole::Voter;
            if let Promotion::InPlaceOf(old) = core::mem::take(&mut member.promotion) {
                next.leaves(&old);
            }
        })
    }

    /// Returns the joint configuration in which a voter with a new disk becomes a learner until it has caught
    /// up.
    pub(crate) fn demoting(&self, id: &NodeId, incarnation: Incarnation) -> Configuration {
        self.joint(|next| {
            if let Some(member) = next.members.get_mut(id) {
                member.role = MemberRole::Learner;
                member.incarnation = Some(incarnation);
                member.promotion = Promotion::Voter;
            }
        })
    }

    /// Returns the configuration that follows a joint one: only the incoming voters remain.
    pub(crate) fn settled(&self) -> Configuration {
        let mut next = self.clone();
        next.outgoing.clear();
        next.members.retain(|_, member| member.role != MemberRole::Leaving);
        next
    }

    /// Describes what a change must wait for, if anything: another change of the voters, or a learner that
    /// will replace a member that this change affects. Other learners do not delay it, because they may never
    /// catch up.
    pub(crate) fn under_way(&self, change: &Change) -> Option<String> {
        if self.is_joint() {
            return Some("the voters change".into());
        }
        let others = self.members().filter(|(id, _)| *id != change.id());
        let mut replacing = others.filter_map(|(id, member)| match &member.promotion {
            Promotion::InPlaceOf(old) => Some((id, old)),
            Promotion::Voter | Promotion::No => None,
        });
        let (id, old) = replacing.find(|(_, old)| change.is_about(old))?;
        Some(alloc::format!("{id} takes the place of {old} once it has caught up"))
    }
}

#[cfg(test)]
mod tests;
