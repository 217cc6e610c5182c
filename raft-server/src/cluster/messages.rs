//! The messages of `raft-server cluster`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use raft_node::core::types::NodeId;

use super::launch_plan::{LaunchPlan, PlannedNode};
use super::node_process::NodeExit;
use super::status_polling::Agreement;
use crate::invocation;
use crate::logging::colour;
use crate::start_advice::shell;

/// The colours of the nodes' names, from the standard colours of terminals.
const COLOURS: [u8; 6] = [36, 33, 35, 32, 34, 31];

/// Returns the prefix for log lines of node `n`.
pub(crate) fn prefix(n: usize, node_id: &NodeId) -> String {
    match colour() {
        true => format!("\x1b[{}m{node_id} |\x1b[0m ", COLOURS[n % COLOURS.len()]),
        false => format!("{node_id} | "),
    }
}

/// Reports that the cluster runs, who leads, and what to try next.
pub(crate) fn formed(
    plan: &LaunchPlan,
    pids: &BTreeMap<NodeId, u32>,
    agreement: &Agreement,
    dashboard: Option<&str>,
) -> String {
    let Agreement { seen, removed } = agreement;
    let mut text = match plan.members.len() - removed.len() {
        1 => "A cluster of one node is running:\n".to_owned(),
        n => format!("A cluster of {n} nodes is running:\n"),
    };
    for member in &plan.members {
        let state = match pids.get(&member.node_id) {
            Some(pid) => format!("pid {pid}"),
            None => "ended".to_owned(),
        };
        let role = if seen.leader == member.node_id.as_str() {
            ", the leader"
        } else if removed.contains(&member.node_id) {
            ", removed from the cluster"
        } else {
            ""
        };
        let _ = writeln!(text, "  {}  http://{}  {state}{role}", member.node_id, member.address());
    }
    let _ = match plan.data_dir() {
        Some(directory) => writeln!(text, "Data is in {}; it is used again next time.", directory.display()),
        None => writeln!(text, "Data is in memory only."),
    };
    if let Some(url) = dashboard {
        let _ = writeln!(text, "The dashboard is at {url}");
    }
    text.push_str(&next_steps(plan, pids, agreement));
    text
}

fn next_steps(plan: &LaunchPlan, pids: &BTreeMap<NodeId, u32>, agreement: &Agreement) -> String {
    let Agreement { seen, removed } = agreement;
    let members: Vec<&PlannedNode> =
        plan.members.iter().filter(|node| !removed.contains(&node.node_id)).collect();
    let endpoints =
        if plan.is_default_cluster() { String::new() } else { format!(" --endpoints {}", plan.endpoints()) };
    let client = format!("{} client{endpoints}", shell(invocation::name()));
    let mut text = format!(
        "\nTry, in another terminal:\n  \
         {client} set name Raft\n  \
         {client} get name\n  \
         {client} status\n  \
         curl -X POST http://{}/api/set -H 'Content-Type: application/json' \
         -d '{{\"key\":\"name\",\"value\":\"Raft\"}}'\n  \
         curl http://{}/api/get/name\n",
        members.first().copied().unwrap_or(&plan.members[0]).address(),
        members.last().copied().unwrap_or(&plan.members[0]).address(),
    );
    if let Some(pid) = pid_of(pids, &seen.leader).filter(|_| members.len() > 2) {
        let leader = &seen.leader;
        let _ = if raft_platform::process::CAN_PAUSE {
            writeln!(
                text,
                "  kill -9 {pid}    # {leader}, the leader: see another one take over\n  \
                 kill -STOP {pid}    # or pause it: the others notice only after an election timeout\n  \
                 kill -CONT {pid}    # it continues, and follows"
            )
        } else {
            writeln!(text, "End process {pid} ({leader}, the leader), and see another one take over.")
        };
    }
    text.push_str("\nCtrl-C stops all of them.");
    text
}

fn pid_of(pids: &BTreeMap<NodeId, u32>, name: &str) -> Option<u32> {
    pids.iter().find(|(node_id, _)| node_id.as_str() == name).map(|(_, pid)| *pid)
}

/// Warns about a member of the existing cluster that this command does not start.
pub(crate) fn not_started(plan: &LaunchPlan, member: &NodeId) -> String {
    format!(
        "raft-server: {member} is also a member of this cluster, and counts as failed because --nodes {} \
         does not start it: raise --nodes, or start it in another terminal",
        plan.members.len()
    )
}

/// Reports that a node has ended, what that means, and how to restart it.
pub(crate) fn ended(plan: &LaunchPlan, ended: &NodeExit, left: usize) -> String {
    let members = plan.members.len();
    let consequence = match left {
        0 => "no node is left".to_owned(),
        _ if left > members / 2 => format!("{left} of {members} nodes continue"),
        _ => format!(
            "{left} of {members} nodes are not a quorum: the cluster accepts no writes until more are back"
        ),
    };
    let text = format!("raft-server: {} {}; {consequence}", ended.member.node_id, ended.describe());
    if plan.is_ephemeral() {
        let advice = "its data was in memory and is lost, so you cannot start it again as the same member";
        return format!("{text}; {advice}");
    }
    let command = shell(invocation::name().into_iter().chain(plan.restart_arguments(&ended.member)));
    format!("{text}. To start it again, run in another terminal: {command}")
}

/// Reports that nodes which the user restarted keep running after this command ends.
pub(crate) fn still_running(names: &[String]) -> String {
    let (keeps, it_was, it) =
        if names.len() == 1 { ("keeps", "it was", "it") } else { ("keep", "they were", "them") };
    format!(
        "raft-server: {} {keeps} running, because {it_was} started in another terminal: stop {it} there",
        names.join(", ")
    )
}
