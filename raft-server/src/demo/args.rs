//! The arguments of `raft-server demo`.

use clap::{Args, Subcommand};

/// `raft-server demo`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "\
A demo starts its own servers, on free ports of 127.0.0.1 and with their data in a
temporary directory. It stops them and removes the directory when it ends, even
after Ctrl-C. To see a demo on a cluster that is already running, use
raft-server client demo

Exit codes: 0 the demo observed everything that it printed; 1 it did not observe
something that it expected, and the message says what; 130 interrupted."
)]
pub(crate) struct DemoArgs {
    /// Wait for Enter before each part and before the end, so that you can look at the dashboards of the
    /// servers
    #[arg(long, global = true)]
    pub(crate) step: bool,
    #[command(subcommand)]
    pub(crate) demo: Demo,
}

/// What is shown.
#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum Demo {
    /// Kill and pause the leader while clients write; show who leads next, how long writes were unavailable,
    /// and that no acknowledged write is lost
    Failover {
        /// How many servers: 3 survive the loss of one, 5 of two
        #[arg(long, value_name = "3|5", default_value_t = 3, value_parser = size)]
        nodes: usize,
        /// How often the leader is killed, and how often it is paused
        #[arg(long, value_name = "N", default_value_t = 5, value_parser = rounds)]
        rounds: usize,
    },
    /// Write through each server and read through all; partition the leader from the others, and show that it
    /// returns no wrong result; heal the partition, and compare all stores
    Consistency,
}

fn size(text: &str) -> Result<usize, String> {
    match text {
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("3 or 5".to_owned()),
    }
}

fn rounds(text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|n| (1..=100).contains(n)).ok_or_else(|| "a number from 1 to 100".to_owned())
}
