//! What a server reports about the cluster version and the configuration.

use alloc::boxed::Box;

use super::*;
use crate::consensus::{Member, MemberRole, Promotion};

#[test]
fn the_level_is_raised_once_it_is_the_highest_that_the_connected_members_support() {
    for (supported, is_raised) in [(Level::RIGHTS, true), (Level::LATEST, false)] {
        let server = Server::following(with([]), Level::RIGHTS, supported);
        assert_eq!(server.replica.is_level_raised(), is_raised, "{supported:?}");
    }
}

#[test]
fn a_configuration_is_durable_once_it_is_committed_and_gives_the_server_its_final_role() {
    for (promotion, is_final) in [(Promotion::No, true), (Promotion::Voter, false)] {
        let mut server = Server::following(with([]), Level::LATEST, Level::LATEST);
        let learner = Member { role: MemberRole::Learner, promotion, ..Member::default() };
        let configuration = Configuration::new(["n2", "n3"].map(node)).with(&node("n1"), learner);
        server.append(Term(1), [Payload::Configuration(Box::new(configuration))]);
        assert!(!server.replica.is_configuration_durable(LogIndex::ZERO), "it is not committed");
        server.append(Term(1), []);
        assert_eq!(server.replica.is_configuration_durable(LogIndex::ZERO), is_final);
    }
}

#[test]
fn a_configuration_is_not_durable_before_the_admission_the_log_and_the_term_are() {
    let new = start(&MEMBERS, RecoveredState { admitted: false, ..stored(&MEMBERS) });
    assert!(!new.is_configuration_durable(LogIndex::ZERO));

    let mut replica = following();
    assert_eq!([1, 2].map(|index| replica.is_configuration_durable(LogIndex(index))), [true, false]);
    replica.step(at(2), received("n3", matched_and_applied(2, 0, Applied::default())));
    assert!(!replica.is_configuration_durable(LogIndex(1)), "term 2 is not stored");
}
