//! Requests that a follower has forwarded to its leader, when only the leader's stream to the follower
//! breaks. The follower does not notice, but the leader introduces itself on its new stream.

use super::*;
use crate::consensus::Change;
use crate::entry::{ClientId, Sequence, SessionStep};
use crate::outcome::{CommandResult, Outcome};

/// `n1` as a follower that reaches its leader, `n2`.
fn follower() -> Replica {
    let mut replica = following();
    happens(&mut replica, at(2), Event::Connected { peer: node("n2") });
    let welcome = Message::Welcome { known: Incarnation(1), by: IncarnationSource::Record };
    happens(&mut replica, at(2), received("n2", welcome));
    replica
}

fn hello() -> Event {
    received("n2", Message::Hello(Hello { members: MEMBERS.map(node).into(), ..Hello::default() }))
}

/// The numbers of the commands and tasks that were sent to the leader.
fn forwarded(actions: &[Action]) -> Vec<RequestId> {
    let sent = actions.iter().filter_map(|action| match action {
        Action::Send { message: Message::Forward { request, .. }, .. }
        | Action::Send { message: Message::Administer { request, .. }, .. } => Some(*request),
        _ => None,
    });
    sent.collect()
}

#[test]
fn a_command_with_a_session_is_forwarded_once_more() {
    let mut replica = follower();
    let step = SessionStep { client: ClientId::new(b"c").unwrap(), sequence: Sequence::Only };
    let command = Command { session: Some(step.into()), data: Bytes::new() };
    let proposal = Event::Propose { token: Token(1), deadline: at(900), command };
    let first = forwarded(&happens(&mut replica, at(3), proposal));
    let second = forwarded(&happens(&mut replica, at(4), hello()));
    assert_eq!((first.len(), &second[..]), (1, &[RequestId(first[0].0 + 1)][..]));
    assert_eq!(
        forwarded(&happens(&mut replica, at(254), hello())),
        [],
        "the leader repeats its introduction"
    );

    let outcome = Outcome { index: LogIndex(2), result: CommandResult::Answer(Bytes::new()) };
    let answer = |request| {
        let outcome = ForwardOutcome::Done(outcome.clone());
        received("n2", Message::ForwardReply { request, outcome })
    };
    assert_eq!(reported(&happens(&mut replica, at(255), answer(first[0])), 1), None);
    assert_eq!(
        reported(&happens(&mut replica, at(256), answer(second[0])), 1),
        Some(Reply::Done(outcome.clone()))
    );
}

#[test]
fn a_command_without_a_session_is_not_forwarded_twice() {
    let mut replica = follower();
    assert_eq!(forwarded(&happens(&mut replica, at(3), propose(1, at(900)))).len(), 1);
    let actions = happens(&mut replica, at(4), hello());
    assert_eq!((forwarded(&actions), reported(&actions, 1)), (vec![], None), "the answer may still come");
}

/// The command or task was sent to a leader that hangs. `n3` leads the next term.
fn sent_to_the_next(asked: Event) -> usize {
    let mut replica = follower();
    for peer in ["n2", "n3"].map(node) {
        happens(&mut replica, at(2), Event::PeerLevel { peer, level: Level::TRANSACTIONS });
    }
    assert_eq!(forwarded(&happens(&mut replica, at(3), asked)).len(), 1);
    happens(&mut replica, at(300), Event::Connected { peer: node("n3") });
    let welcome = Message::Welcome { known: Incarnation(1), by: IncarnationSource::Record };
    happens(&mut replica, at(300), received("n3", welcome));
    let append = AppendEntries {
        term: Term(2),
        prev_log_index: LogIndex::ZERO,
        prev_log_term: Term(0),
        entries: Vec::new(),
        leader_commit: LogIndex::ZERO,
        round: Round(1),
    };
    let actions = happens(&mut replica, at(301), received("n3", Message::AppendEntries(append)));
    assert_eq!(reported(&actions, 1), None, "an answer may come");
    forwarded(&actions).len()
}

#[test]
fn idempotent_requests_go_to_the_next_leader_if_the_last_one_hangs() {
    let key = Bytes::from_static(b"k");
    let reads =
        |show| kv::Operation::Get(kv::Listing { keys: kv::Keys::all(), descending: false, limit: 9, show });
    let increment = kv::Operation::Increment { key, by: 1 };
    let transact = |operation| {
        kv::Command::Transact(kv::Transaction::new(
            Vec::new(),
            vec![operation],
            vec![reads(kv::ListingContent::Keys)],
        ))
    };
    let token = crate::access::Caller::Member;
    for (command, times) in [
        (kv::Command::Keep { lease: kv::LeaseId(9) }.encode(), 1),
        (token.call(&kv::Command::Keep { lease: kv::LeaseId(9) }.encode()), 1),
        (transact(reads(kv::ListingContent::Count)).encode(), 1),
        (transact(increment).encode(), 0),
        (kv::Command::Revoke { lease: kv::LeaseId(9) }.encode(), 0),
        (token.call(&kv::Command::Revoke { lease: kv::LeaseId(9) }.encode()), 0),
        (crate::access::Change::Require(true).encode(), 1),
        (crate::access::Change::Revoke { name: "a".into() }.encode(), 0),
    ] {
        let command = Command { session: None, data: command };
        let asked = Event::Propose { token: Token(1), deadline: at(900), command: command.clone() };
        assert_eq!(sent_to_the_next(asked), times, "{command:?}");
    }
    for (task, times) in [
        (Task::Snapshot, 1),
        (Task::Transfer { to: Some(node("n1")) }, 1),
        (Task::Transfer { to: None }, 0),
        (Task::Change(Change::Remove { id: node("n2"), force: false }), 0),
    ] {
        let asked = Event::Administer { token: Token(1), deadline: at(900), task };
        assert_eq!(sent_to_the_next(asked), times);
    }
}

#[test]
fn an_idempotent_task_is_sent_again() {
    let to_n3 = Task::Transfer { to: Some(node("n3")) };
    for (task, times) in [(to_n3, 1), (Task::Transfer { to: None }, 0)] {
        let mut replica = follower();
        let asked = Event::Administer { token: Token(1), deadline: at(900), task };
        assert_eq!(forwarded(&happens(&mut replica, at(3), asked)).len(), 1);
        assert_eq!(forwarded(&happens(&mut replica, at(4), hello())).len(), times);
        assert_eq!(forwarded(&happens(&mut replica, at(254), hello())), []);
    }
}
