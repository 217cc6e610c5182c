//! How committed commands reach the state machine.

use bytes::Bytes;

use super::*;
use crate::state_machine::Committed;

/// Works on another thread, and never finishes its first command.
struct SlowMachine;

impl StateMachine for SlowMachine {
    fn apply(&mut self, _: &[Committed<'_>]) -> Vec<Bytes> {
        unreachable!("commands are submitted")
    }

    fn submit(&mut self, _: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        None
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }
}

/// Heartbeats do not wait for a long log. The replica's deadline makes it continue with the rest.
#[test]
fn a_long_log_is_applied_in_parts_without_a_pause() {
    let log = EntryLog::new(entries(1500));
    let hard_state = HardState { term: Term(1), voted_for: None };
    let mut replica =
        start(&MEMBERS, RecoveredState { log, hard_state, commit_hint: LogIndex(1500), ..stored(&MEMBERS) });
    assert_eq!(replica.deadline(), Time::ZERO);
    replica.drain();
    assert_eq!((replica.last_applied(), replica.deadline()), (LogIndex(1024), Time::ZERO));
    replica.drain();
    assert_eq!(replica.last_applied(), LogIndex(1500));
    assert!(replica.deadline() > Time::ZERO, "nothing is left to do");
}

/// The leader waits for the acknowledgement. Nobody waits as urgently for the follower's state.
#[test]
fn a_follower_acknowledges_new_entries_before_it_applies_many() {
    for (committed, applied_at_first) in [(16, 16), (17, 1), (512, 1), (513, 513)] {
        let mut replica = following();
        let append = AppendEntries {
            term: Term(1),
            prev_log_index: LogIndex(1),
            prev_log_term: Term(1),
            entries: entries(600).split_off(1),
            leader_commit: LogIndex(committed),
            round: Round(1),
        };
        let actions = happens(&mut replica, at(2), received("n2", Message::AppendEntries(append)));
        let acknowledges = |action: &Action| {
            matches!(action, Action::Send { message: Message::AppendReply(reply), .. }
                if reply.result == AppendResult::Matched { match_index: LogIndex(600) })
        };
        assert!(actions.iter().any(acknowledges));
        assert_eq!(replica.last_applied(), LogIndex(applied_at_first), "{committed} are committed");
        assert_eq!(replica.deadline() == at(2), applied_at_first < committed);
        happens(&mut replica, at(2), Event::Tick);
        assert_eq!((replica.last_applied(), replica.can_apply()), (LogIndex(committed), false));
    }
}

/// Its program may wait until its own copy of the state machine has the command.
#[test]
fn a_follower_learns_at_once_that_its_command_is_committed() {
    let mut replica = leading();
    replica.machine = CompositeMachine::single(AccessGuard::new(Box::new(SlowMachine)));
    let command = Command { session: None, data: Bytes::from_static(b"c") };
    let forward = Message::Forward { request: RequestId(1), command };
    happens(&mut replica, at(301), Event::Connected { peer: node("n2") });
    happens(&mut replica, at(301), received("n2", forward));
    let reported = happens(&mut replica, at(302), received("n2", matched(2)));
    let commits = reported.iter().filter_map(|action| match action {
        Action::Send { to, message: Message::AppendEntries(append) } => {
            Some((to.clone(), append.leader_commit))
        }
        _ => None,
    });
    assert_eq!(commits.collect::<Vec<_>>(), [(node("n2"), LogIndex(2))]);
}

#[test]
fn a_leader_answers_the_first_clients_before_it_applies_the_commands_of_many_others() {
    let mut replica = leading();
    (1..=300).for_each(|token| replica.step(at(301), propose(token, at(9000))));
    happens(&mut replica, at(301), Event::Tick);
    let last = replica.consensus().log().last_index();
    let first_turn = happens(&mut replica, at(302), received("n2", matched(last.0)));
    assert!(reported(&first_turn, 1).is_some() && reported(&first_turn, 300).is_none());
    assert!(replica.deadline() <= at(302), "the next turn is due at once");
    assert!(reported(&happens(&mut replica, at(302), Event::Tick), 300).is_some());
}
