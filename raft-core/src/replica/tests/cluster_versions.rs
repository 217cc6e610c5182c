//! Clusters whose servers run different releases.

use super::*;
use crate::message::LevelTooLow;
use crate::rollback_detection::Run;
use crate::types::{ClusterId, Level};

/// A leader of an older release would append the command, although no server can apply it.
#[test]
fn a_transaction_is_not_sent_to_a_leader_that_cannot_read_it() {
    let mut follower = following();
    happens(&mut follower, at(2), Event::Connected { peer: node("n2") });
    let data = kv::Command::Keep { lease: kv::LeaseId(1) }.encode();
    let command = Command { session: None, data };
    let propose =
        |token| Event::Propose { token: Token(token), deadline: at(1000), command: command.clone() };
    let actions = happens(&mut follower, at(3), propose(1));
    let too_low = LevelTooLow { needed: Level::TRANSACTIONS, current: Level::FIRST };
    assert_eq!(reported(&actions, 1), Some(Reply::Refused(Refused::LevelTooLow(too_low))));
    happens(&mut follower, at(4), Event::PeerLevel { peer: node("n2"), level: Level::LATEST });
    let actions = happens(&mut follower, at(5), propose(2));
    let is_sent = |action: &Action| matches!(action, Action::Send { message: Message::Forward { .. }, .. });
    assert!(actions.iter().any(is_sent), "a later release decides for itself: {actions:?}");
}

/// The leader restarts with an older release while the transaction waits to be sent.
#[test]
fn a_transaction_is_not_sent_to_a_leader_that_cannot_read_it_any_more() {
    let mut follower = following();
    happens(&mut follower, at(2), Event::Connected { peer: node("n2") });
    happens(&mut follower, at(3), Event::PeerLevel { peer: node("n2"), level: Level::LATEST });
    let data = kv::Command::Keep { lease: kv::LeaseId(1) }.encode();
    let command = Command { session: None, data };
    follower.step(at(4), Event::Propose { token: Token(1), deadline: at(1000), command });
    follower.step(at(4), Event::Disconnected { peer: node("n2"), process_died: true });
    let actions = happens(&mut follower, at(4), Event::Connected { peer: node("n2") });
    let is_sent = |action: &Action| matches!(action, Action::Send { message: Message::Forward { .. }, .. });
    assert!(!actions.iter().any(is_sent), "{actions:?}");
}

fn grants(incarnation: u64, pre_vote: bool) -> Event {
    let message = Message::VoteReply(VoteReply { term: Term(1), pre_vote, refusal: None });
    Event::Received { from: node("n2"), incarnation: Incarnation(incarnation), message }
}

/// Somebody may restore an image of a whole host, with an older release. That release cannot report its
/// durable position, so its lost state would go undetected.
#[test]
fn a_vote_without_a_disk_record_is_ignored_once_all_members_send_them() {
    let mut replica = start(&MEMBERS, stored(&MEMBERS));
    happens(&mut replica, at(300), Event::Tick);
    happens(&mut replica, at(300), grants(1, true));
    replica.consensus.level_applied(Level::RUNS);
    happens(&mut replica, at(301), grants(1, false));
    assert_eq!(replica.consensus().role(), Role::Candidate);
    let vote = VoteReply { term: Term(1), pre_vote: false, refusal: None };
    let durable = Message::VoteReply(vote).into_durable(Run { id: 7, ..Run::default() });
    happens(&mut replica, at(302), received("n2", durable));
    assert_eq!(replica.consensus().role(), Role::Leader);
}

/// By the candidate's configuration, the voter's earlier disk still votes. It could return.
#[test]
fn a_vote_from_another_disk_does_not_count_although_its_configuration_is_newer() {
    let mut replica = start(&MEMBERS, stored(&MEMBERS));
    let hello = Hello {
        cluster_id: Some(ClusterId(7)),
        members: MEMBERS.map(node).to_vec(),
        configuration_index: LogIndex(9),
        address: String::new(),
        is_wiped: false,
    };
    let hello =
        Event::Received { from: node("n2"), incarnation: Incarnation(2), message: Message::Hello(hello) };
    happens(&mut replica, at(1), hello);
    happens(&mut replica, at(300), Event::Tick);
    happens(&mut replica, at(300), grants(2, true));
    assert_eq!(replica.consensus().role(), Role::PreCandidate);
    assert!(replica.consensus.check_sender(&node("n2"), Incarnation(2)), "other messages are heard");
}
