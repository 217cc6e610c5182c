//! `raft-server cluster`: runs a whole cluster on this machine, with a process for each node.

mod args;
mod child;
mod plan;
mod view;
mod words;

pub(crate) use args::ClusterArgs;
pub(crate) use view::agreed;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use raft_node::client::Credentials;
use raft_node::core::types::NodeId;
use raft_node::dashboard::Alone;
use raft_node::text::variable;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};

use crate::failure::{Failure, INTERRUPTED, NO, USAGE, say, show};
use crate::settings::Layers;
use crate::signals::Signals;
use child::{Ended, Order, Running};
use plan::{Member, Plan};
use view::Agreement;

/// How long nodes may take to stop before they are killed. A leader first transfers leadership.
const STOP: Duration = Duration::from_secs(5);
/// How long there may be no leader before the reason is printed.
const PATIENCE: Duration = Duration::from_secs(5);

/// Runs the cluster until a signal arrives.
///
/// # Errors
/// When it cannot start, when all nodes have ended for good, or when a second signal interrupts the stop.
pub(crate) fn run(args: &ClusterArgs) -> Result<(), Failure> {
    let layers = Layers::load(args.flags.texts(), variable).map_err(Failure::usage)?;
    let plan = Plan::new(args, &layers)?;
    plan.check_ports()?;
    let dashboard = plan.dashboard_port.map(|port| dashboard(&plan, port)).transpose()?;
    crate::runtime()?.block_on(Cluster::serve(plan, dashboard))
}

/// Listens on the dashboard's port, before any node starts.
fn dashboard(plan: &Plan, port: u16) -> Result<Alone, Failure> {
    let endpoints = plan.members.iter().map(Member::address).collect();
    crate::dashboard::bind(port, endpoints, Credentials::default()).map_err(|error| {
        Failure::usage(format!("the dashboard: {error} with --dashboard-port, or give --no-dashboard"))
    })
}

/// The running cluster.
struct Cluster {
    plan: Plan,
    /// The dashboard's URL, unless it is switched off.
    dashboard: Option<String>,
    orders: watch::Sender<Order>,
    nodes: JoinSet<Ended>,
    /// The process ids of running nodes.
    pids: BTreeMap<NodeId, u32>,
    /// Whether all nodes have agreed on a leader. If a node ends after that, it is probably because the user
    /// killed it.
    formed: bool,
}

impl Cluster {
    async fn serve(plan: Plan, dashboard: Option<Alone>) -> Result<(), Failure> {
        let mut signals = Signals::take().map_err(Failure::usage)?;
        let (_stop, stopped) = watch::channel(false);
        let url = dashboard.as_ref().map(Alone::url);
        // This process serves the dashboard, so it works as long as this command runs, whatever happens to
        // the nodes.
        dashboard.map(|dashboard| tokio::spawn(dashboard.serve(stopped)));
        let mut cluster = Cluster {
            plan,
            dashboard: url,
            orders: watch::channel(Order::Run).0,
            nodes: JoinSet::new(),
            pids: BTreeMap::new(),
            formed: false,
        };
        let result = match cluster.start() {
            Ok(()) => cluster.until_over(&mut signals).await,
            Err(failure) => Err(failure),
        };
        cluster.stop(&mut signals).await?;
        result
    }

    fn start(&mut self) -> Result<(), Failure> {
        for (n, member) in self.plan.members.iter().enumerate() {
            let arguments = self.plan.arguments(member);
            let prefix = words::prefix(n, &member.node_id);
            let running = Running::start(member.clone(), arguments, prefix)
                .map_err(|error| Failure::usage(format!("cannot start {}: {error}", member.node_id)))?;
            self.pids.extend(running.pid().map(|pid| (member.node_id.clone(), pid)));
            self.nodes.spawn(running.watch(self.orders.subscribe()));
        }
        Ok(())
    }

    /// Reports events until a signal arrives or all nodes have ended for good.
    async fn until_over(&mut self, signals: &mut Signals) -> Result<(), Failure> {
        let mut agreement: Pin<Box<dyn Future<Output = Agreement>>> = Box::pin(self.agreement());
        let mut silence = Box::pin(view::silence(self.plan.members.clone()));
        let mut impatience = Box::pin(sleep(PATIENCE));
        let mut agreed = false;
        let mut explained = false;
        loop {
            tokio::select! {
                () = signals.next() => return Ok(()),
                Some(ended) = self.nodes.join_next() => {
                    self.report(ended).await?;
                    agreement = Box::pin(self.agreement());
                    impatience = Box::pin(sleep(PATIENCE));
                    (agreed, explained) = (false, false);
                }
                // Any node that runs without a child process was restarted by the user.
                () = &mut silence, if self.nodes.is_empty() && !self.waits_for_nodes() => {
                    return Err(Failure::new(NO, "no node is left"));
                }
                seen = &mut agreement => {
                    agreed = true;
                    self.tell(&seen);
                    // The next leader may follow one that was only paused.
                    agreement = Box::pin(view::change(self.plan.members.clone(), seen));
                }
                () = &mut impatience, if !agreed && !explained => {
                    explained = true;
                    let why = view::why(&self.running().await).await;
                    say(&format!("raft-server: no leader for {} s: {why}", PATIENCE.as_secs()));
                }
            }
        }
    }

    /// Prints who leads.
    fn tell(&mut self, seen: &Agreement) {
        let text = match self.formed {
            false => words::formed(&self.plan, &self.pids, seen, self.dashboard.as_deref()),
            true => format!("{} leads now, in term {}", seen.leader, seen.term),
        };
        self.formed = true;
        show(&text);
    }

    /// Returns the running nodes, including those that the user has restarted.
    async fn running(&self) -> Vec<Member> {
        let (mut running, others): (Vec<Member>, Vec<Member>) =
            self.plan.members.iter().cloned().partition(|member| self.pids.contains_key(&member.node_id));
        if !others.is_empty() {
            running.extend(view::answering(others).await);
        }
        running
    }

    /// Waits until the running nodes agree on a leader.
    fn agreement(&self) -> impl Future<Output = Agreement> + use<> {
        view::agreement(self.plan.members.clone(), self.pids.keys().cloned().collect())
    }

    /// Reports that a node has ended.
    ///
    /// # Errors
    /// When no node is left or comes back, or when a node refused to start.
    async fn report(&mut self, ended: Result<Ended, JoinError>) -> Result<(), Failure> {
        let ended = ended.map_err(|error| Failure::new(NO, format!("lost sight of a node: {error}")))?;
        self.pids.remove(&ended.member.node_id);
        if !self.formed && ended.code() == Some(i32::from(USAGE)) {
            let reason = ended.reason.clone().unwrap_or_else(|| ended.describe());
            return Err(Failure::usage(format!("{} did not start: {reason}", ended.member.node_id)));
        }
        let left = self.running().await.len();
        say(&words::ended(&self.plan, &ended, left));
        if left == 0 && !self.waits_for_nodes() {
            return Err(Failure::new(NO, "no node is left"));
        }
        Ok(())
    }

    /// Whether this command goes on without any node: the user can start them again, and sees in the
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
            say(&words::brought_back(&others));
        }
        self.orders.send_replace(Order::Stop);
        let in_time = tokio::select! {
            in_time = timeout(STOP, self.drain()) => in_time.is_ok(),
            () = signals.next() => {
                self.orders.send_replace(Order::Die);
                self.drain().await;
                return Err(Failure::silent(INTERRUPTED));
            }
        };
        if !in_time {
            let slow: Vec<&str> = self.pids.keys().map(NodeId::as_str).collect();
            say(&format!(
                "raft-server: killed the nodes that did not stop within {} s: {}",
                STOP.as_secs(),
                slow.join(", ")
            ));
            self.orders.send_replace(Order::Die);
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
