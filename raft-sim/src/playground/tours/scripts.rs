//! The scripts of the tours. The assertions before a stop are the claims of its text. `tests` checks what
//! the clients were told.

use raft_core::message::VoteRefusal;
use raft_core::replica::Role;

use super::script_runner::ScriptRunner;
use crate::world::{ServerAction, UserAction};

const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;
const N4: usize = 3;
const N5: usize = 4;
const N6: usize = 5;
const N7: usize = 6;

/// Half of the message latency, in milliseconds.
const HALF_LATENCY_MS: f64 = 1.8;

/// Lets this server become the first leader, and commit the two entries that set the cluster up.
fn bootstrap(tour: &mut ScriptRunner, leader: usize) -> Option<()> {
    tour.elect(leader, 1)?;
    tour.settle(2)?;
    tour.wait(10.0);
    Some(())
}

fn is_behind(tour: &ScriptRunner, candidate: usize, voter: usize) -> bool {
    let refusal = tour.server(candidate).vote_refusals().get(tour.id(voter));
    matches!(refusal, Some(VoteRefusal::LogBehind { .. }))
}

pub(super) fn election(tour: &mut ScriptRunner) -> Option<()> {
    tour.wait(60.0);
    assert!(tour.running().all(|at| tour.role(at) == Role::Follower && tour.log(at).is_empty()));
    tour.stop("servers");
    tour.until(|tour| tour.role(N1) == Role::PreCandidate)?;
    tour.wait(HALF_LATENCY_MS);
    (tour.role(N2) == Role::Follower && tour.role(N3) == Role::Follower && tour.term(N1) == 0)
        .then_some(())?;
    tour.stop("timeout");
    tour.until(|tour| tour.role(N1) == Role::Candidate)?;
    tour.wait(2.0 * HALF_LATENCY_MS);
    assert_eq!((tour.term(N1), tour.server(N1).hard_state().voted_for.as_ref()), (1, Some(tour.id(N1))));
    tour.stop("candidate");
    bootstrap(tour, N1)?;
    // The second heartbeat from now is halfway to its receiver then.
    tour.wait(86.5);
    assert!(tour.running().all(|at| tour.log(at) == [1, 1] && tour.term(at) == 1));
    tour.stop("leader");
    tour.wait(13.5);
    tour.set(N1, "x", "1");
    tour.wait(HALF_LATENCY_MS);
    assert_eq!((tour.log(N1).len(), tour.log(N2).len(), tour.commit(N1)), (3, 2, 2));
    tour.stop("append");
    tour.until(|tour| tour.commit(N1) == 3)?;
    assert_eq!((tour.matched(N1, N2).max(tour.matched(N1, N3)), tour.commit(N2)), (3, 2));
    tour.stop("commit");
    tour.settle(3)?;
    tour.stop("known");
    Some(())
}

pub(super) fn split_vote(tour: &mut ScriptRunner) -> Option<()> {
    bootstrap(tour, N3)?;
    tour.each(ServerAction::Unplug, &[N3]);
    tour.wait(100.0);
    tour.stop("silence");
    let both_stand =
        |tour: &ScriptRunner| tour.role(N1) == Role::Candidate && tour.role(N2) == Role::Candidate;
    tour.until(|tour| both_stand(tour) || tour.latest_leader().is_some())?;
    both_stand(tour).then_some(())?;
    assert_eq!((tour.term(N1), tour.term(N2)), (2, 2));
    tour.stop("both");
    tour.wait(12.0);
    for (candidate, voter) in [(N1, N2), (N2, N1)] {
        let refusal = tour.server(candidate).vote_refusals().get(tour.id(voter));
        assert_eq!(refusal, Some(&VoteRefusal::VotedFor { candidate: tour.id(voter).clone() }));
    }
    tour.stop("split");
    tour.elect(N1, 3)?;
    tour.settle(3)?;
    tour.stop("again");
    Some(())
}

pub(super) fn cut_off(tour: &mut ScriptRunner) -> Option<()> {
    bootstrap(tour, N1)?;
    tour.set(N1, "x", "1");
    tour.settle(3)?;
    tour.wait(10.0);
    tour.stop("start");
    tour.each(ServerAction::Isolate, &[N1]);
    tour.set(N1, "x", "9");
    tour.wait(HALF_LATENCY_MS + 1.0);
    assert_eq!((tour.log(N1), tour.log(N2), tour.commit(N1)), (vec![1; 4], vec![1; 3], 3));
    tour.stop("alone");
    tour.elect(N2, 2)?;
    tour.set(N2, "y", "2");
    tour.until(|tour| tour.commit(N3) == 5)?;
    (tour.role(N1) == Role::Leader).then_some(())?;
    assert_eq!((tour.log(N2), tour.commit(N1)), (vec![1, 1, 1, 2, 2], 3));
    tour.stop("two");
    tour.wait(900.0);
    assert!(tour.role(N1) != Role::Leader && tour.log(N1) == [1; 4] && tour.commit(N1) == 3);
    tour.stop("unknown");
    tour.each(ServerAction::Reconnect, &[N1]);
    tour.settle(5)?;
    assert!(tour.running().all(|at| tour.log(at) == [1, 1, 1, 2, 2]));
    tour.get(N1, "x");
    tour.stop("undone");
    Some(())
}

pub(super) fn figure_7(tour: &mut ScriptRunner) -> Option<()> {
    tour.wait(60.0);
    tour.stop("logs");
    tour.until(|tour| tour.running().any(|at| tour.role(at) != Role::Follower))?;
    tour.until(|tour| tour.role(N1) == Role::Candidate || tour.latest_leader().is_some())?;
    tour.elect(N1, 8)?;
    tour.wait(HALF_LATENCY_MS);
    let voted = |at| tour.server(at).hard_state().voted_for.as_ref() == Some(tour.id(N1));
    [N2, N3, N6, N7].into_iter().all(voted).then_some(())?;
    assert!(!voted(N4) && !voted(N5));
    tour.stop("vote");
    let repaired = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 8];
    tour.wait(2.0 * HALF_LATENCY_MS);
    assert!([N4, N5].iter().all(|at| tour.log(*at).starts_with(&repaired)));
    assert!([N2, N3, N6, N7].iter().all(|at| !tour.log(*at).contains(&8)));
    tour.stop("check");
    tour.settle(12)?;
    assert!(tour.running().all(|at| tour.log(at).starts_with(&repaired) && tour.log(at) == tour.log(N1)));
    tour.stop("equal");
    Some(())
}

/// Figure 8 (a) to (c): n1 leads again, and knows that a majority has an entry of its earlier term.
fn old_entry_on_a_majority(tour: &mut ScriptRunner) -> Option<()> {
    bootstrap(tour, N1)?;
    tour.stop("start");
    tour.cut(N1, &[N3, N4, N5]);
    tour.set(N1, "x", "1");
    tour.until(|tour| tour.matched(N1, N2) == 3)?;
    assert_eq!((tour.commit(N1), tour.log(N3).len()), (2, 2));
    tour.stop("two-copies");
    tour.each(ServerAction::Unplug, &[N1, N2]);
    tour.act(UserAction::Heal);
    tour.elect(N5, 2)?;
    tour.cut(N5, &[N3, N4]);
    tour.wait(3.0 * HALF_LATENCY_MS);
    assert_eq!((tour.log(N5), tour.log(N3), tour.log(N4)), (vec![1, 1, 2], vec![1, 1], vec![1, 1]));
    tour.stop("rival");
    tour.each(ServerAction::Unplug, &[N5]);
    tour.act(UserAction::Heal);
    tour.each(ServerAction::Start, &[N1]);
    tour.elect(N1, 3)?;
    tour.cut(N1, &[N4]);
    tour.until(|tour| tour.matched(N1, N3) == 4)?;
    assert_eq!((tour.log(N3), tour.log(N4)), (vec![1, 1, 1, 3], vec![1, 1]));
    tour.stop("back");
    // n2 gets a heartbeat, and responds to it. The entries before and after the heartbeat get lost.
    tour.each(ServerAction::Start, &[N2]);
    tour.until(|tour| tour.server(N1).connected().contains(tour.id(N2)))?;
    tour.cut(N1, &[N2]);
    tour.wait(3.0 * HALF_LATENCY_MS);
    tour.act(UserAction::HealLink(N1, N2));
    tour.until(|tour| tour.matched(N1, N2) >= 3)?;
    tour.cut(N1, &[N2]);
    tour.wait(8.0 * HALF_LATENCY_MS);
    (tour.log(N2) == [1, 1, 1] && tour.role(N1) == Role::Leader).then_some(())?;
    assert_eq!((tour.matched(N1, N2), tour.matched(N1, N3)), (3, 4), "n1 knows of three copies");
    assert_eq!(tour.commit(N1), 2, "n1 does not commit them");
    tour.stop("majority");
    Some(())
}

pub(super) fn figure_8(tour: &mut ScriptRunner) -> Option<()> {
    old_entry_on_a_majority(tour)?;
    tour.each(ServerAction::Unplug, &[N1, N3]);
    tour.act(UserAction::Heal);
    tour.each(ServerAction::Start, &[N5]);
    tour.elect(N5, 4)?;
    assert_eq!(tour.server(N2).hard_state().voted_for.as_ref(), Some(tour.id(N5)));
    assert_eq!((tour.log(N2), tour.log(N5)), (vec![1, 1, 1], vec![1, 1, 2, 4]));
    tour.stop("rival-wins");
    tour.each(ServerAction::Start, &[N1, N3]);
    tour.settle(4)?;
    assert!(tour.running().all(|at| tour.log(at) == [1, 1, 2, 4]));
    tour.get(N5, "x");
    tour.stop("erased");
    Some(())
}

pub(super) fn figure_8_safe(tour: &mut ScriptRunner) -> Option<()> {
    old_entry_on_a_majority(tour)?;
    tour.forget_stops();
    tour.stop("majority");
    tour.act(UserAction::HealLink(N1, N2));
    tour.until(|tour| tour.commit(N1) > 2)?;
    assert_eq!((tour.commit(N1), tour.matched(N1, N2)), (4, 4), "both entries are committed at once");
    tour.until(|tour| tour.commit(N2) == 4 && tour.commit(N3) == 4)?;
    tour.stop("committed");
    tour.each(ServerAction::Unplug, &[N1, N3]);
    tour.act(UserAction::Heal);
    // Otherwise n2 would win before n5 has tried.
    tour.cut(N2, &[N4]);
    tour.each(ServerAction::Start, &[N5]);
    tour.until(|tour| is_behind(tour, N5, N2))?;
    tour.wait(HALF_LATENCY_MS);
    assert!(tour.latest_leader().is_none() && tour.server(N5).has_vote_of(tour.id(N4)));
    tour.stop("rival-loses");
    tour.act(UserAction::Heal);
    tour.elect(N2, 4)?;
    tour.each(ServerAction::Start, &[N1, N3]);
    tour.settle(5)?;
    assert!(tour.running().all(|at| tour.log(at) == [1, 1, 1, 3, 4]));
    tour.get(N2, "x");
    tour.stop("kept");
    Some(())
}

pub(super) fn lost_disk(tour: &mut ScriptRunner) -> Option<()> {
    bootstrap(tour, N1)?;
    tour.each(ServerAction::Isolate, &[N2]);
    tour.set(N1, "x", "1");
    tour.until(|tour| tour.commit(N3) == 3)?;
    assert_eq!(tour.log(N2).len(), 2);
    tour.stop("two-copies");
    tour.each(ServerAction::Wipe, &[N3]);
    tour.each(ServerAction::Unplug, &[N1]);
    tour.each(ServerAction::Reconnect, &[N2]);
    tour.each(ServerAction::Start, &[N3]);
    tour.wait(40.0);
    assert!(tour.log(N3).is_empty());
    tour.stop("lost");
    tour.wait(700.0);
    assert!(tour.latest_leader().is_none() && tour.term(N2) == 1);
    assert!(tour.role(N2) == Role::PreCandidate && !tour.server(N3).admission().is_admitted());
    tour.stop("no-vote");
    tour.each(ServerAction::Start, &[N1]);
    tour.elect(N1, 2)?;
    tour.until(|tour| tour.log(N3).len() >= 3)?;
    assert!(tour.log(N2).len() > 3 && !tour.server(N3).configuration().is_voter(tour.id(N3)));
    tour.stop("copy");
    tour.until(|tour| {
        let n3 = tour.server(N3);
        n3.are_roles_settled() && n3.configuration().is_voter(n3.id())
    })?;
    tour.get(N3, "x");
    tour.stop("voter");
    Some(())
}
