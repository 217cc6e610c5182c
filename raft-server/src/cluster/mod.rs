//! `raft-server cluster`: runs a local cluster, with a process for each node.

mod args;
mod launch_plan;
mod messages;
mod node_process;
mod status_polling;

pub(crate) use args::ClusterArgs;
pub(crate) use node_process::{is_child, report_to_parent};
pub(crate) use status_polling::agreed;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use raft_common::system::setting_text::variable;
use raft_node::client::Credentials;
use raft_node::core::types::NodeId;
use raft_node::dashboard::StandaloneDashboard;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};

use crate::failure::{EXIT_INTERRUPTED, EXIT_USAGE, Failure, print_notice, print_stderr, print_stdout};
use crate::settings::SettingLayers;
use crate::signals::Signals;
use launch_plan::{LaunchPlan, PlannedNode};
use node_process::{DesiredState, NodeExit, monitor};
use status_polling::Agreement;

/// How long nodes may take to stop before they are killed. A leader first transfers leadership.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long there may be no leader before the reason is printed.
const NO_LEADER_REPORT_DELAY: Duration = Duration::from_secs(5);

/// Runs the cluster until a signal arrives.
///
/// # Errors
/// When it cannot start, when all nodes have exited permanently, or when a second signal interrupts the stop.
pub(crate) fn run(args: &ClusterArgs) -> Result<(), Failure> {
    let layers = SettingLayers::load(args.flags.texts(), variable).map_err(Failure::usage)?;
    let plan = LaunchPlan::new(args, &layers)?;
    plan.check_ports()?;
    for member in plan.check_existing_data()? {
        print_stderr(&messages::not_started(&plan, &member));
    }
    let dashboard = plan.dashboard_port.map(|port| dashboard(&plan, port)).transpose()?;
    crate::runtime()?.block_on(LocalCluster::serve(plan, dashboard))
}

/// Listens on the dashboard's port, before any node starts.
fn dashboard(plan: &LaunchPlan, port: u16) -> Result<StandaloneDashboard, Failure> {
    let endpoints = plan.members.iter().map(PlannedNode::address).collect();
    crate::dashboard::bind(port, endpoints, Credentials::default()).map_err(|error| {
        Failure::usage(format!("the dashboard: {error} with --dashboard-port, or give --no-dashboard"))
    })
}

/// The running cluster.
struct LocalCluster {
    plan: LaunchPlan,
    /// The dashboard's URL, unless it is switched off.
    dashboard: Option<String>,
    desired_state: watch::Sender<DesiredState>,
    nodes: JoinSet<NodeExit>,
    /// The process ids of running nodes.
    pids: BTreeMap<NodeId, u32>,
    /// Whether all nodes have agreed on a leader. If a node ends after that, it is probably because the user
    /// killed it.
    formed: bool,
}

impl LocalCluster {
    async fn serve(plan: LaunchPlan, dashboard: Option<StandaloneDashboard>) -> Result<(), Failure> {
        let mut signals = Signals::install().map_err(Failure::usage)?;
        let (_stop, stopped) = watch::channel(false);
        let url = dashboard.as_ref().map(StandaloneDashboard::url);
        // This process serves the dashboard, so it works as long as this command runs, whatever happens to
        // the nodes.
        dashboard.map(|dashboard| tokio::spawn(dashboard.serve(stopped)));
        let mut cluster = LocalCluster {
            plan,
            dashboard: url,
            desired_state: watch::channel(DesiredState::Run).0,
            nodes: JoinSet::new(),
            pids: BTreeMap::new(),
            formed: false,
        };
        let result = match cluster.start() {
            Ok(()) => cluster.supervise(&mut signals).await,
            Err(failure) => Err(failure),
        };
        cluster.stop(&mut signals).await?;
        result
    }

    fn start(&mut self) -> Result<(), Failure> {
        for (n, member) in self.plan.members.iter().enumerate() {
            let prefix = messages::prefix(n, &member.node_id);
            let process = node_process::spawn(self.plan.arguments(member))
                .map_err(|error| Failure::usage(format!("cannot start {}: {error}", member.node_id)))?;
            self.pids.extend(process.id().map(|pid| (member.node_id.clone(), pid)));
            self.nodes.spawn(monitor(member.clone(), process, prefix, self.desired_state.subscribe()));
        }
        Ok(())
    }

    /// Reports events until a signal arrives or all nodes have exited permanently.
    async fn supervise(&mut self, signals: &mut Signals) -> Result<(), Failure> {
        let mut agreement: Pin<Box<dyn Future<Output = Agreement>>> = Box::pin(self.agreement());
        let mut all_unreachable = Box::pin(status_polling::all_unreachable(self.plan.members.clone()));
        let mut no_leader_timer = Box::pin(sleep(NO_LEADER_REPORT_DELAY));
        let mut agreed = false;
        let mut explained = false;
        loop {
            tokio::select! {
                () = signals.next() => return Ok(()),
                Some(ended) = self.nodes.join_next() => {
                    self.report(ended).await?;
                    agreement = Box::pin(self.agreement());
                    no_leader_timer = Box::pin(sleep(NO_LEADER_REPORT_DELAY));
                    agreed = false;
                    explained = false;
                }
                // Any node that runs without a child process was restarted by the user.
                () = &mut all_unreachable, if self.nodes.is_empty() && !self.waits_for_nodes() => {
                    return Err(Failure::general("no node is left"));
                }
                reached = &mut agreement => {
                    agreed = true;
                    self.report_leader(&reached);
                    // The next leader may follow one that was only paused.
                    agreement = Box::pin(status_polling::change(self.plan.members.clone(), reached.seen));
                }
                () = &mut no_leader_timer, if !agreed && !explained => {
                    explained = true;
                    let why = status_polling::why(&self.running().await).await;
                    let seconds = NO_LEADER_REPORT_DELAY.as_secs();
                    print_notice(format!("no leader for {seconds} s: {why}"));
                }
            }
        }
    }

    /// Prints who leads.
    fn report_leader(&mut self, agreement: &Agreement) {
        let seen = &agreement.seen;
        let text = match self.formed {
            false => messages::formed(&self.plan, &self.pids, agreement, self.dashboard.as_deref()),
            true => format!("{} leads now, in term {}", seen.leader, seen.term),
        };
        self.formed = true;
        print_stdout(&text);
    }

    /// Returns the running nodes, including those that the user has restarted.
    async fn running(&self) -> Vec<PlannedNode> {
        let (mut running, others): (Vec<PlannedNode>, Vec<PlannedNode>) =
            self.plan.members.iter().cloned().partition(|member| self.pids.contains_key(&member.node_id));
        if !others.is_empty() {
            running.extend(status_polling::reachable_nodes(others).await);
        }
        running
    }

    /// Waits until the running nodes agree on a leader.
    fn agreement(&self) -> impl Future<Output = Agreement> + use<> {
        status_polling::agreement(self.plan.members.clone(), self.pids.keys().cloned().collect())
    }

    /// Reports that a node has ended.
    ///
    /// # Errors
    /// When no node is left or comes back, or when a node refused to start.
    async fn report(&mut self, ended: Result<NodeExit, JoinError>) -> Result<(), Failure> {
        let ended = ended.map_err(|error| Failure::general(format!("cannot monitor a node: {error}")))?;
        self.pids.remove(&ended.member.node_id);
        if !self.formed && ended.code() == Some(i32::from(EXIT_USAGE)) {
            let reason = ended.reason.clone().unwrap_or_else(|| ended.describe());
            return Err(Failure::usage(format!("{} did not start: {reason}", ended.member.node_id)));
        }
        let left = self.running().await.len();
        print_stderr(&messages::ended(&self.plan, &ended, left));
        if left == 0 && !self.waits_for_nodes() {
            return Err(Failure::general("no node is left"));
        }
        Ok(())
    }

    /// Whether this command keeps running without any node: the user can start them again, and sees in the
    /// dashboard how the cluster recovers.
    fn waits_for_nodes(&self) -> bool {
        self.formed && self.dashboard.is_some() && !self.plan.is_ephemeral()
    }

    /// Stops all nodes, kills those that take too long, and waits until all have ended.
    ///
    /// # Errors
    /// When a signal arrives meanwhile. The nodes are killed then.
    async fn stop(mut self, signals: &mut Signals) -> Result<(), Failure> {
        let others =
            self.running().await.into_iter().filter(|member| !self.pids.contains_key(&member.node_id));
        let others: Vec<String> = others.map(|member| member.node_id.to_string()).collect();
        if !others.is_empty() {
            print_stderr(&messages::still_running(&others));
        }
        self.desired_state.send_replace(DesiredState::Stop);
        let in_time = tokio::select! {
            in_time = timeout(STOP_TIMEOUT, self.drain()) => in_time.is_ok(),
            () = signals.next() => {
                self.desired_state.send_replace(DesiredState::Kill);
                self.drain().await;
                return Err(Failure::silent(EXIT_INTERRUPTED));
            }
        };
        if !in_time {
            let slow: Vec<&str> = self.pids.keys().map(NodeId::as_str).collect();
            print_notice(format!(
                "killed the nodes that did not stop within {} s: {}",
                STOP_TIMEOUT.as_secs(),
                slow.join(", ")
            ));
            self.desired_state.send_replace(DesiredState::Kill);
            self.drain().await;
        }
        Ok(())
    }

    async fn drain(&mut self) {
        while let Some(ended) = self.nodes.join_next().await {
            if let Ok(ended) = ended {
                self.pids.remove(&ended.member.node_id);
            }
        }
    }
}
