//! Checks the invariants after a step.

use std::borrow::Cow;
use std::sync::Arc;

use raft_core::entry::Entry;
use raft_core::replica::Role;
use raft_core::types::{LogIndex, Term};

use crate::history_variables::HistoryVariables;
use crate::rules::{Rule, Violation};
use crate::server_view::ServerView;
use crate::symmetry::ServerIndex;

type CheckResult = Result<(), Violation>;

fn ensure(holds: bool, rule: Rule, how: impl FnOnce() -> String) -> CheckResult {
    if holds { Ok(()) } else { Err(Violation { rule, how: how() }) }
}

/// Checks a server's step from one state to the next. After a restart, the commit index may restart from
/// zero.
pub(crate) fn step(
    server: ServerIndex,
    before: &ServerView,
    after: &ServerView,
    restarted: bool,
) -> CheckResult {
    let was = before.commit_index;
    let is = after.commit_index;
    ensure(restarted || was <= is, Rule::CommitGrows, || {
        format!("the commit index of {server} went back from {was} to {is}")
    })?;
    let leads_on = before.role == Role::Leader && after.role == Role::Leader && before.term == after.term;
    let compacted = before.log.partition_point(|entry| entry.index <= after.base.index);
    let kept = after.log.starts_with(&before.log[compacted..]);
    ensure(!leads_on || kept, Rule::LeaderAppendOnly, || format!("{server} changed its log while it leads"))
}

/// Checks that a server's snapshot ends with a committed entry. A leader may commit entries and compact them
/// in one step.
pub(crate) fn compaction(
    server: ServerIndex,
    before: &ServerView,
    after: &ServerView,
    past: &mut Arc<HistoryVariables>,
) -> CheckResult {
    let base = after.base;
    if base.index <= before.base.index {
        return Ok(());
    }
    for entry in before.log.iter().filter(|entry| entry.index <= base.index.min(after.commit_index)) {
        if after.role == Role::Leader && at(entry.index) == past.committed.len() {
            Arc::make_mut(past).committed.push((entry.clone(), after.term));
        }
    }
    let is_committed = past.committed.get(at(base.index)).is_some_and(|(entry, _)| entry.term == base.term);
    ensure(is_committed, Rule::StateMachineSafety, || {
        format!("{server} has a snapshot at {}/{}, which is not committed", base.index, base.term)
    })
}

/// The view with a log from index 1 on: the committed entries stand for those that a snapshot has replaced.
fn uncompacted<'a>(view: &'a ServerView, past: &HistoryVariables) -> Cow<'a, ServerView> {
    if view.base.index == LogIndex::ZERO {
        return Cow::Borrowed(view);
    }
    let replaced = past.committed[..=at(view.base.index)].iter().map(|(entry, _)| entry);
    Cow::Owned(ServerView { log: replaced.chain(&view.log).cloned().collect(), ..view.clone() })
}

/// Checks all servers after the step of one, and updates the history variables. They are copied only if they
/// change.
pub(crate) fn cluster(
    views: &[&ServerView],
    past: &mut Arc<HistoryVariables>,
    server: ServerIndex,
) -> CheckResult {
    let whole: Vec<Cow<'_, ServerView>> = views.iter().map(|view| uncompacted(view, past)).collect();
    let views: &[&ServerView] = &whole.iter().map(Cow::as_ref).collect::<Vec<_>>();
    election_safety(views, past, server)?;
    log_matching(views, server)?;
    note_committed(views, past, server)?;
    leader_completeness(views, past)?;
    state_machine_safety(views, past, server)
}

fn placed<'a>(views: &'a [&ServerView]) -> impl Iterator<Item = (ServerIndex, &'a ServerView)> {
    (0..).map(ServerIndex).zip(views.iter().copied())
}

fn election_safety(
    views: &[&ServerView],
    past: &mut Arc<HistoryVariables>,
    server: ServerIndex,
) -> CheckResult {
    let view = views[server.at()];
    if view.role != Role::Leader {
        return Ok(());
    }
    let term = view.term;
    match past.leaders.get(&term).copied() {
        Some(leader) => ensure(leader == server, Rule::ElectionSafety, || {
            format!("{leader} and {server} were both elected in term {term}")
        }),
        None => {
            Arc::make_mut(past).leaders.insert(term, server);
            Ok(())
        }
    }
}

fn log_matching(views: &[&ServerView], server: ServerIndex) -> CheckResult {
    let log = &views[server.at()].log;
    for (other, view) in placed(views).filter(|(other, _)| *other != server) {
        let agree = |(a, b): &(&Entry, &Entry)| a.term == b.term;
        let agreeing = log.iter().zip(&view.log).enumerate().filter(|(_, pair)| agree(pair));
        let Some((last, _)) = agreeing.last() else { continue };
        ensure(log[..=last] == view.log[..=last], Rule::LogMatching, || {
            format!("{server} and {other} have the same entry {}, and others before it", log[last].index)
        })?;
    }
    Ok(())
}

fn note_committed(
    views: &[&ServerView],
    past: &mut Arc<HistoryVariables>,
    server: ServerIndex,
) -> CheckResult {
    let view = views[server.at()];
    let term = view.term;
    let count = usize::try_from(view.commit_index.0).expect("fits");
    ensure(count <= view.log.len(), Rule::StateMachineSafety, || {
        format!("{server} takes entry {count} for committed, which it does not have")
    })?;
    let known = &past.committed;
    for (entry, (committed, _)) in view.log[..count].iter().zip(known) {
        ensure(entry == committed, Rule::StateMachineSafety, || {
            let index = entry.index;
            let ours = entry.term;
            let theirs = committed.term;
            format!("{server} takes {index}/{ours} for committed, another server {index}/{theirs}")
        })?;
    }
    let earlier = |(_, since): &(_, Term)| *since > term;
    if known.len() < count || known[..count].iter().any(earlier) {
        let log = view.log[..count].to_vec();
        let committed = &mut Arc::make_mut(past).committed;
        for (at, entry) in log.into_iter().enumerate() {
            match committed.get_mut(at) {
                Some((_, since)) => *since = term.min(*since),
                None => committed.push((entry, term)),
            }
        }
    }
    Ok(())
}

fn leader_completeness(views: &[&ServerView], past: &HistoryVariables) -> CheckResult {
    let committed = &past.committed;
    for (server, view) in placed(views).filter(|(_, view)| view.role == Role::Leader) {
        let lacks = |(entry, since): &&(Entry, Term)| {
            *since < view.term && view.log.get(at(entry.index)) != Some(entry)
        };
        let lacking = committed.iter().find(lacks);
        ensure(lacking.is_none(), Rule::LeaderCompleteness, || {
            let (entry, since) = lacking.expect("just seen");
            let index = entry.index;
            let of = entry.term;
            format!("{server} leads term {} without {index}/{of}, committed in term {since}", view.term)
        })?;
    }
    Ok(())
}

pub(crate) fn at(index: LogIndex) -> usize {
    usize::try_from(index.0).expect("fits") - 1
}

fn state_machine_safety(
    views: &[&ServerView],
    past: &mut Arc<HistoryVariables>,
    server: ServerIndex,
) -> CheckResult {
    let applied = &views[server.at()].applied;
    let executed = &past.executed;
    ensure(applied.is_sorted_by(|a, b| a.index < b.index), Rule::StateMachineSafety, || {
        format!(
            "{server} applied an entry twice: {:?}",
            applied.iter().map(|a| a.index.0).collect::<Vec<_>>()
        )
    })?;
    let last_applied = views[server.at()].last_applied;
    let due = executed.iter().filter(|executed| executed.index <= last_applied).count();
    ensure(due <= applied.len(), Rule::StateMachineSafety, || {
        format!("{server} says it has applied up to {last_applied}, and lacks a part of it")
    })?;
    let common = applied.len().min(executed.len());
    ensure(applied[..common] == executed[..common], Rule::StateMachineSafety, || {
        format!("{server} applied {applied:?}, another server {executed:?}")
    })?;
    if applied.len() > executed.len() {
        let applied = applied.clone();
        Arc::make_mut(past).executed = applied;
    }
    Ok(())
}
