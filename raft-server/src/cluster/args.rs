//! The arguments of `raft-server cluster`.

use clap::Args;

use crate::arg_parsers::port;
use crate::dashboard;
use crate::settings::ClusterFlags;

/// The highest value of `--nodes`.
pub(super) const MAX_NODES: u16 = 9;

/// `raft-server cluster`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each node is a separate process on 127.0.0.1: node_0, node_1, … You can kill
nodes and watch the others continue: this command then prints how to start the node
again, and does not restart it by itself. When this command ends, all nodes stop.")]
pub(crate) struct ClusterArgs {
    /// How many nodes, 1 to 9
    #[arg(long, value_name = "N", default_value_t = 3,
          value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_NODES)))]
    pub(crate) nodes: u16,
    /// The port of node_0; the others follow it
    #[arg(long, value_name = "PORT", default_value_t = 12000, value_parser = port)]
    pub(crate) base_port: u16,
    /// The port of the dashboard
    #[arg(long, value_name = "PORT", default_value_t = dashboard::PORT, value_parser = port)]
    pub(crate) dashboard_port: u16,
    /// Serve no dashboard
    #[arg(long, conflicts_with = "dashboard_port")]
    pub(crate) no_dashboard: bool,
    #[command(flatten)]
    pub(crate) flags: ClusterFlags,
}
