//! The responses to operators' tasks.

use super::*;
use crate::consensus::{Change, ChangeRefused};
use crate::message::TaskOutcome;

fn administer(token: u64, deadline: Time, task: Task) -> Event {
    Event::Administer { token: Token(token), deadline, task }
}

fn transfer(to: Option<&str>) -> Task {
    Task::Transfer { to: to.map(node) }
}

fn asks_to_transfer(request: u64) -> Event {
    received("n3", Message::Administer { request: RequestId(request), task: transfer(None) })
}

fn forwarded(actions: &[Action]) -> Vec<RequestId> {
    let asked = actions.iter().filter_map(|action| match action {
        Action::Send { message: Message::Administer { request, .. }, .. } => Some(*request),
        _ => None,
    });
    asked.collect()
}

/// The responses to tasks that peers forwarded.
fn task_replies(actions: &[Action]) -> Vec<(u64, TaskOutcome)> {
    let reported = actions.iter().filter_map(|action| match action {
        Action::Send { message: Message::AdministerReply { request, outcome }, .. } => {
            Some((request.0, outcome.clone()))
        }
        _ => None,
    });
    reported.collect()
}

/// `n1` as the leader of term 1, connected to `n2`, with its first entry committed.
fn leading_in_touch() -> Replica {
    let mut replica = leading();
    happens(&mut replica, at(301), Event::Connected { peer: node("n2") });
    happens(&mut replica, at(301), received("n2", matched(1)));
    replica
}

/// The replica's deadline says when to try again.
#[test]
fn a_task_is_forwarded_again_after_not_leader() {
    let mut replica = following();
    happens(&mut replica, at(2), Event::Connected { peer: node("n2") });
    let welcome = Message::Welcome { known: Incarnation(1), by: IncarnationSource::Record };
    happens(&mut replica, at(2), received("n2", welcome));
    happens(&mut replica, at(101), Event::Tick);
    let asked = forwarded(&happens(&mut replica, at(101), administer(1, at(900), transfer(None))));
    assert_eq!(asked.len(), 1);

    let request = asked[0];
    let outcome = TaskOutcome::NotLeader;
    let reply = Message::AdministerReply { request, outcome };
    assert_eq!(forwarded(&happens(&mut replica, at(102), received("n2", reply))), [], "it has just said no");
    let again = at(102) + Duration::from_micros(12_500);
    assert_eq!(replica.deadline(), again);
    assert_eq!(forwarded(&happens(&mut replica, at(114), Event::Tick)), []);
    assert_eq!(forwarded(&happens(&mut replica, again, Event::Tick)), [RequestId(request.0 + 1)]);
    assert!(replica.deadline() > again + Duration::from_millis(12), "nothing waits for the next try");
}

#[test]
fn an_expired_task_is_dropped() {
    let mut replica = start(&MEMBERS, stored(&MEMBERS));
    happens(&mut replica, at(1), administer(1, at(10), transfer(None)));
    assert_eq!(replica.administration.parked.len(), 1);
    let actions = happens(&mut replica, at(10), Event::Tick);
    assert_eq!(reported(&actions, 1), Some(Reply::Refused(Refused::NoLeader)));
    assert_eq!(replica.administration.parked.len(), 0);
}

#[test]
fn a_stopping_leader_accepts_no_task_of_a_peer() {
    let mut replica = leading_in_touch();
    happens(&mut replica, at(302), Event::Stop { deadline: at(900) });
    let actions = happens(&mut replica, at(303), asks_to_transfer(7));
    assert_eq!(task_replies(&actions), [(7, TaskOutcome::NotLeader)]);
}

#[test]
fn pending_leadership_transfers_are_limited() {
    let mut replica = leading_in_touch();
    for request in 1..=257 {
        replica.step(at(302), asks_to_transfer(request));
    }
    assert_eq!(task_replies(&replica.drain()), [(257, TaskOutcome::Overloaded)]);
}

/// The leader was deposed and then elected again, so the transfer has failed. That is also true if the leader
/// begins another transfer at the same moment.
#[test]
fn a_reelected_leader_reports_that_the_transfer_failed() {
    for stops_at_once in [false, true] {
        let mut replica = leading_in_touch();
        for (token, to) in [(1, None), (2, Some("n2"))] {
            happens(&mut replica, at(302), administer(token, at(9000), transfer(to)));
        }
        let last_log_index = LogIndex(1);
        let last_log_term = Term(1);
        let request =
            RequestVote { term: Term(2), last_log_index, last_log_term, pre_vote: false, transfer: true };
        happens(&mut replica, at(303), received("n3", Message::RequestVote(request)));
        let mut actions = happens(&mut replica, at(1000), Event::Tick);
        let vote = |pre_vote| Message::VoteReply(VoteReply { term: Term(3), pre_vote, refusal: None });
        actions.extend(happens(&mut replica, at(1000), received("n2", vote(true))));
        assert_eq!((reported(&actions, 1), reported(&actions, 2)), (None, None), "nobody leads");
        replica.step(at(1000), received("n2", vote(false)));
        if stops_at_once {
            replica.step(at(1000), received("n2", matched_and_applied(3, 1, Applied::default())));
            replica.step(at(1000), Event::Stop { deadline: at(9000) });
        }
        assert_eq!(replica.consensus().role(), Role::Leader);
        assert_eq!(replica.consensus.is_transferring(), stops_at_once);
        let actions = replica.drain();
        for token in [1, 2] {
            let reason = TaskRefused::NotTakenOver { node_id: node("n2") };
            assert_eq!(reported(&actions, token), Some(Reply::Declined(reason)));
        }
    }
}

/// This holds whether or not the change had begun, and even if the new leader has already removed it from the
/// log.
#[test]
fn a_change_is_forwarded_to_the_next_leader() {
    let noop = Entry { index: LogIndex(2), term: Term(2), payload: Payload::Noop };
    for (is_begun, entries) in [(false, vec![]), (true, vec![]), (true, vec![noop])] {
        let mut replica = if is_begun { leading_in_touch() } else { leading() };
        happens(&mut replica, at(302), Event::Connected { peer: node("n2") });
        let change = Task::Change(Change::Remove { id: node("n3"), force: true });
        let mut actions = happens(&mut replica, at(303), administer(1, at(900), change));
        assert_eq!(replica.consensus().configuration().is_joint(), is_begun);
        let append = AppendEntries {
            term: Term(2),
            prev_log_index: LogIndex(1),
            prev_log_term: Term(1),
            entries,
            leader_commit: LogIndex::ZERO,
            round: Round(1),
        };
        actions.extend(happens(&mut replica, at(304), received("n2", Message::AppendEntries(append))));
        actions.extend(happens(&mut replica, at(305), Event::Tick));
        assert_eq!((forwarded(&actions).len(), reported(&actions, 1)), (1, None), "{is_begun}");
    }
}

/// Programs depend on these strings: they are the `reason` in the HTTP API.
#[test]
fn refusal_messages_are_stable() {
    let node_id = node("n2");
    let to = node("n2");
    let leader = node("n2");
    for (reason, word) in [
        (TaskRefused::NoSuchMember { node_id: node_id.clone() }, "no_such_member"),
        (TaskRefused::NotAVoter { node_id: node_id.clone() }, "not_a_voter"),
        (TaskRefused::NotConnected { node_id: node_id.clone() }, "not_connected"),
        (TaskRefused::NobodyThere, "nobody_there"),
        (TaskRefused::TransferUnderWay { to }, "transfer_under_way"),
        (TaskRefused::Change(ChangeRefused::TermNotOpen), "term_not_open"),
        (TaskRefused::NotTakenOver { node_id }, "not_taken_over"),
        (TaskRefused::AnotherLeads { leader, term: Term(2) }, "another_leads"),
        (TaskRefused::NoSnapshots, "no_snapshots"),
        (TaskRefused::SnapshotFailed { reason: "no room".into() }, "snapshot_failed"),
    ] {
        assert_eq!(reason.name(), word);
    }
}
