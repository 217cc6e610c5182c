//! The readable result of a run.

use std::fmt::{self, Write as _};
use std::time::{Duration, Instant};

use stateright::{Checker, HasDiscoveries, Model, Path};

use crate::action::{Action, entries};
use crate::bounds::Bounds;
use crate::cluster::Cluster;
use crate::model::ClusterModel;
use crate::rules::Rule;

/// The result of a run.
pub struct Report {
    /// The limits of the search.
    pub bounds: Bounds,
    /// The number of states generated, including repeated ones.
    pub generated: usize,
    /// The number of different states. States that differ only by a permutation of the servers count once.
    pub unique: usize,
    /// The number of states on the longest path.
    pub depth: usize,
    /// The number of different steps that single replicas have taken.
    pub steps: usize,
    /// The duration of the run.
    pub took: Duration,
    /// Whether the run has seen every state within the bounds.
    pub complete: bool,
    /// Events that should be possible but never happened.
    pub never_seen: Vec<&'static str>,
    /// The broken rules, each with a counterexample.
    pub broken: Vec<Counterexample>,
}

/// A sequence of steps that breaks a rule.
pub struct Counterexample {
    /// The name of the rule.
    pub rule: &'static str,
    /// The steps, one in each line.
    pub story: String,
    /// The number of steps.
    pub steps: usize,
}

/// The resources of a run.
#[derive(Clone, Copy, Debug)]
pub struct ResourceUsage {
    /// The number of threads.
    pub threads: usize,
    /// The maximum number of states to generate. If the run reaches it, the report says that the search is
    /// incomplete.
    pub max_states: usize,
    /// The longest time to search. After it, the search is incomplete too.
    pub timeout: Duration,
    /// Whether to stop at the first broken rule.
    pub until_broken: bool,
}

/// Explores everything within the bounds.
#[must_use]
pub fn run(bounds: Bounds, effort: ResourceUsage) -> Report {
    let began = Instant::now();
    let mut builder = ClusterModel::new(bounds, began + effort.timeout)
        .checker()
        .threads(effort.threads)
        .target_state_count(effort.max_states);
    if effort.until_broken {
        builder = builder.finish_when(HasDiscoveries::AnyFailures);
    }
    let checker = builder.spawn_bfs().join();
    let took = began.elapsed();
    let discoveries = checker.discoveries();
    let is_rule = |name: &&str| Rule::ALL.iter().any(|rule| rule.name() == *name);
    let mut broken: Vec<Counterexample> = discoveries
        .iter()
        .filter(|(name, _)| is_rule(name))
        .map(|(name, path)| counterexample(name, path.clone()))
        .collect();
    broken.sort_by_key(|found| (found.steps, found.rule));
    let names = checker.model().properties().into_iter().map(|property| property.name);
    Report {
        bounds,
        generated: checker.state_count(),
        unique: checker.unique_state_count(),
        depth: checker.max_depth(),
        steps: checker.model().steps_run(),
        took,
        complete: broken.is_empty() && checker.state_count() < effort.max_states && took < effort.timeout,
        never_seen: names.filter(|name| !is_rule(name) && !discoveries.contains_key(name)).collect(),
        broken,
    }
}

fn counterexample(rule: &'static str, path: Path<Cluster, Action>) -> Counterexample {
    let mut story = String::new();
    let steps = path.into_vec();
    let count = steps.len() - 1;
    let mut next = steps.iter().skip(1);
    for (nth, (_, action)) in (1..).zip(&steps) {
        let (Some(action), Some((after, _))) = (action, next.next()) else { break };
        // Writing to a string cannot fail.
        let _ = writeln!(story, "{nth:3}  {action}");
        let view = after.view(action.server);
        let _ = writeln!(
            story,
            "       {}: {:?}, term {}, log {}, commit {}",
            action.server,
            view.role,
            view.term,
            entries(&view.log),
            view.commit_index
        );
        if let Some(broken) = &after.broken {
            let _ = writeln!(story, "     BROKEN  {}: {}", broken.rule.name(), broken.how);
        }
    }
    Counterexample { rule, story, steps: count }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Bounds { servers, terms, entries, in_flight, heartbeats, overtakes, .. } = &self.bounds;
        let Bounds { faults, duplicates, crashes, slow_disks, step_downs, reads, .. } = &self.bounds;
        let Bounds { scenario, elections, deviations, partitions, .. } = &self.bounds;
        write!(f, "bounds: {servers} servers, {entries} entries, {reads} reads, ")?;
        match scenario {
            Some(scenario) => write!(
                f,
                "{elections} elections, {deviations} deviations; scenario {scenario:?}; {faults} of: \
                 {partitions} partitions, "
            )?,
            None => write!(
                f,
                "{terms} terms, {heartbeats} heartbeats, {in_flight} messages in flight a link; loss without \
                 bound; {faults} of: "
            )?,
        }
        writeln!(
            f,
            "{crashes} crashes, {overtakes} overtakes, {duplicates} duplicates, {slow_disks} slow disks, \
             {step_downs} step-downs"
        )?;
        let generated = self.generated;
        let unique = self.unique;
        let depth = self.depth;
        let steps = self.steps;
        let seconds = self.took.as_secs_f64();
        writeln!(
            f,
            "states: {generated} generated, {unique} unique; depth {depth}; {steps} steps of a replica; \
             {seconds:.1} s"
        )?;
        for found in &self.broken {
            write!(f, "\n{} is broken, in {} steps:\n{}", found.rule, found.steps, found.story)?;
        }
        // A run that stopped at a broken rule is incomplete, so missing events mean nothing.
        for name in self.never_seen.iter().filter(|_| self.broken.is_empty()) {
            writeln!(f, "never seen: {name}")?;
        }
        match (self.broken.is_empty(), self.complete) {
            (false, _) => writeln!(f, "\nverdict: {} rules broken", self.broken.len()),
            (true, true) => writeln!(f, "verdict: all states within the bounds seen, no rule broken"),
            (true, false) => writeln!(f, "verdict: stopped before all states were seen; no rule broken"),
        }
    }
}
