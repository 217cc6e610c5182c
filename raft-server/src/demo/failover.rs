//! `raft-server demo failover`: makes the leader fail while clients write.

use std::time::{Duration, Instant};

use raft_node::client::Consistency;

use super::console::{Console, latency_summary, listed, ms, not_observed};
use super::nodes::DemoCluster;
use super::status_polling::{Leader, agreement, caught_up, store};
use super::write_load::{PREFIX, WRITE_INTERVAL, WriteLoad, WriteResults};
use crate::failure::Failure;

/// How the leader fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderFault {
    Kill,
    Pause,
}

/// The observations of one failure.
struct FailoverRound {
    before: Leader,
    /// The time from the failure to the next acknowledged write.
    gap: Duration,
    after: Leader,
    /// The time from the former leader's return until its log has caught up.
    back: Duration,
}

/// Makes the leader fail repeatedly while clients write.
///
/// # Errors
/// When something was not as expected.
pub(super) async fn run(nodes: &mut DemoCluster, console: &Console, rounds: usize) -> Result<(), Failure> {
    introduce(nodes, console).await?;
    let began = Instant::now();
    let mut writers = WriteLoad::start(&nodes.all);
    writers.first_after(began).await?;

    console.pause().await?;
    console.title("1. The leader is killed (kill -9), and started again")?;
    console.line(
        "   Its kernel closes its connections, so the followers notice at once, without a timeout.\n",
    )?;
    faults(nodes, console, &mut writers, LeaderFault::Kill, rounds).await?;

    console.pause().await?;
    console.title("2. The leader is paused (SIGSTOP), and continues (SIGCONT)")?;
    if raft_platform::process::CAN_PAUSE {
        console.line(
        "   Its connections stay open. Only heartbeats are missing, so an election timeout has to pass.\n",
    )?;
        faults(nodes, console, &mut writers, LeaderFault::Pause, rounds).await?;
    } else {
        console.line("   Skipped: this system cannot pause a process.")?;
    }

    console.pause().await?;
    console.title("3. Nothing that was acknowledged is lost")?;
    let results = writers.finish().await;
    read_back(nodes, console, &results, began.elapsed()).await
}

async fn introduce(nodes: &mut DemoCluster, console: &Console) -> Result<(), Failure> {
    let began = Instant::now();
    nodes.start_all()?;
    let count = nodes.all.len();
    let all: Vec<usize> = (0..count).collect();
    let leader = agreement(&nodes.all, &all).await?;
    console.line(&format!(
        "{count} servers, each a process of its own, with their logs in {}:\n",
        nodes.directory()
    ))?;
    for node in &nodes.all {
        let pid = node.pid().unwrap_or_default();
        console.line(&format!("   {}  {}  pid {pid}", node.name, node.address))?;
    }
    let name = &nodes.all[leader.node].name;
    console.line(&format!(
        "\n{name} was elected leader of term {}, {} after they were started; the others follow it.",
        leader.term,
        ms(began.elapsed())
    ))?;
    console.line("Election timeouts are 150 to 300 ms, drawn at random; heartbeats go out every 50 ms.")?;
    console.line(&format!(
        "From now on a client at each server begins to set a new key every {} ms.",
        WRITE_INTERVAL.as_millis()
    ))?;
    console.dashboards(&nodes.all)
}

/// Repeats a failure, and prints a table.
async fn faults(
    nodes: &mut DemoCluster,
    console: &Console,
    writers: &mut WriteLoad,
    fault: LeaderFault,
    rounds: usize,
) -> Result<(), Failure> {
    let (did, back) = match fault {
        LeaderFault::Kill => ("killed", "started again: caught up after"),
        LeaderFault::Pause => ("paused", "continues: caught up after"),
    };
    console.line(&format!("   {did:<18} no write for   elected            {back}"))?;
    let mut gaps = Vec::new();
    for _ in 0..rounds {
        let round = fail_once(nodes, writers, fault).await?;
        let leader = |of: Leader| format!("{}, term {}", nodes.all[of.node].name, of.term);
        console.line(&format!(
            "   {:<18} {:>12}   {:<18} {:>width$}",
            leader(round.before),
            ms(round.gap),
            leader(round.after),
            ms(round.back),
            width = back.len()
        ))?;
        gaps.push(round.gap);
    }
    console.line(&format!("\n   No write for: {}.", latency_summary(&gaps)))
}

async fn fail_once(
    nodes: &mut DemoCluster,
    writers: &mut WriteLoad,
    fault: LeaderFault,
) -> Result<FailoverRound, Failure> {
    let all: Vec<usize> = (0..nodes.all.len()).collect();
    let before = agreement(&nodes.all, &all).await?;
    let survivors: Vec<usize> = all.into_iter().filter(|n| *n != before.node).collect();
    let name = nodes.all[before.node].name.clone();
    let hit = Instant::now();
    match fault {
        LeaderFault::Kill => nodes.kill(before.node).await?,
        LeaderFault::Pause => nodes.pause(before.node).await?,
    }
    // Ignore writes that began earlier: the old leader may have acknowledged them just before it failed.
    let next = writers.first_after(Instant::now()).await?;
    let after = agreement(&nodes.all, &survivors).await?;
    if after.term <= before.term {
        return Err(not_observed(format!(
            "a new term: {} was followed by {} in {name}'s absence",
            before.term, after.term
        )));
    }
    let returned = Instant::now();
    match fault {
        LeaderFault::Kill => nodes.start(before.node)?,
        LeaderFault::Pause => nodes.resume(before.node)?,
    }
    let now = caught_up(&nodes.all, before.node).await?;
    if now.node == before.node {
        return Err(not_observed(format!("{name} follows the leader that was elected")));
    }
    Ok(FailoverRound { before, gap: next - hit, after, back: returned.elapsed() })
}

/// Checks through each server that all acknowledged writes can be read.
async fn read_back(
    nodes: &DemoCluster,
    console: &Console,
    results: &WriteResults,
    took: Duration,
) -> Result<(), Failure> {
    let count = results.acknowledged.len();
    console.line(&format!(
        "   {count} writes were acknowledged in {:.1} s, {} failed, and {} may or may not have happened.\n",
        took.as_secs_f64(),
        results.refused,
        results.unknown
    ))?;
    for node in &nodes.all {
        let found = store(&node.client, Consistency::Linearizable, PREFIX).await?;
        let value = |key: &String| key.rsplit('/').next().unwrap_or_default().to_owned();
        let missing: Vec<&str> = results
            .acknowledged
            .iter()
            .filter(|key| found.get(*key) != Some(&value(key)))
            .map(String::as_str)
            .collect();
        if !missing.is_empty() {
            let some = listed(&missing[..missing.len().min(3)]);
            return Err(not_observed(format!(
                "{} acknowledged writes, {some} among them, when they were read through {}",
                missing.len(),
                node.name
            )));
        }
        console.line(&format!("   read through {}: all {count} are there", node.name))?;
    }
    Ok(())
}
