//! `raft-server demo`: starts clusters, and shows what happens when parts of them fail.
//!
//! It prints only what it has observed. If something expected does not happen, it ends with exit code 1.

mod args;
mod consistency;
mod console;
mod failover;
mod http_request;
mod nodes;
mod partition_proxy;
mod status_polling;
mod write_load;

pub(crate) use args::DemoArgs;

use crate::failure::{EXIT_FAILURE, EXIT_INTERRUPTED, Failure};
use crate::signals::Signals;
use args::Demo;
use console::Console;
use nodes::DemoCluster;

/// Runs a demo.
///
/// # Errors
/// When something was not as expected, or a signal arrived.
pub(crate) fn run(args: &DemoArgs) -> Result<(), Failure> {
    crate::runtime()?.block_on(choose(args.demo, args.step))
}

async fn choose(demo: Demo, step: bool) -> Result<(), Failure> {
    let signals = Signals::install().map_err(Failure::usage)?;
    let console = Console::new(step);
    match demo {
        Demo::Failover { nodes, rounds } => {
            show(DemoCluster::direct(nodes)?, &console, signals, async |nodes| {
                failover::run(nodes, &console, rounds).await
            })
            .await
        }
        Demo::Consistency => {
            let (nodes, proxies) = DemoCluster::behind_proxies(3).await?;
            show(nodes, &console, signals, async |nodes| consistency::run(nodes, &proxies, &console).await)
                .await
        }
    }
}

/// Runs a demo until it ends or a signal arrives. Then stops the servers, removes the directory, and reports
/// the result.
async fn show(
    mut nodes: DemoCluster,
    console: &Console,
    mut signals: Signals,
    demo: impl AsyncFnOnce(&mut DemoCluster) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let shown = async {
        demo(&mut nodes).await?;
        console.pause().await
    };
    let result = tokio::select! {
        result = shown => result,
        () = signals.next() => Err(Failure::silent(EXIT_INTERRUPTED)),
    };
    // If somebody else has ended a server, the observations are worthless, and this explains why.
    let lost = nodes.lost();
    let cleared = nodes.close().await;
    match (result, lost) {
        (Err(failure), _) if failure.code() == EXIT_INTERRUPTED => Err(failure),
        (_, Some(lost)) => Err(lost),
        // Every other failure means that something expected was not observed.
        (Err(failure), None) => {
            Err(failure.message().map_or(Failure::silent(EXIT_FAILURE), Failure::general))
        }
        (Ok(()), None) => {
            cleared?;
            console.good("All of this was observed. The servers are stopped, and their directory is removed.")
        }
    }
}
