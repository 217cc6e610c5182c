//! `raft-server demo`: starts clusters, and shows what happens when parts of them fail.
//!
//! It prints only what it has observed. If something expected does not happen, it ends with exit code 1.

mod args;
mod ask;
mod consistency;
mod failover;
mod nodes;
mod relay;
mod story;
mod watching;
mod writers;

pub(crate) use args::DemoArgs;

use crate::failure::{Failure, INTERRUPTED, NO};
use crate::signals::Signals;
use args::Demo;
use nodes::Nodes;
use story::Story;

/// Runs a demo.
///
/// # Errors
/// When something was not as expected, or a signal arrived.
pub(crate) fn run(args: &DemoArgs) -> Result<(), Failure> {
    crate::runtime()?.block_on(choose(args.demo, args.step))
}

async fn choose(demo: Demo, step: bool) -> Result<(), Failure> {
    let signals = Signals::take().map_err(Failure::usage)?;
    let story = Story::new(step);
    match demo {
        Demo::Failover { nodes, rounds } => {
            show(Nodes::alone(nodes)?, &story, signals, async |nodes| {
                failover::run(nodes, &story, rounds).await
            })
            .await
        }
        Demo::Consistency => {
            let (nodes, relays) = Nodes::behind_relays(3).await?;
            show(nodes, &story, signals, async |nodes| consistency::run(nodes, &relays, &story).await).await
        }
    }
}

/// Runs a demo until it ends or a signal arrives. Then stops the servers, removes the directory, and reports
/// the result.
async fn show(
    mut nodes: Nodes,
    story: &Story,
    mut signals: Signals,
    demo: impl AsyncFnOnce(&mut Nodes) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let shown = async {
        demo(&mut nodes).await?;
        story.pause().await
    };
    let result = tokio::select! {
        result = shown => result,
        () = signals.next() => Err(Failure::silent(INTERRUPTED)),
    };
    // If somebody else has ended a server, the observations are worthless, and this explains why.
    let lost = nodes.lost();
    let cleared = nodes.close().await;
    match (result, lost) {
        (Err(failure), _) if failure.code() == INTERRUPTED => Err(failure),
        (_, Some(lost)) => Err(Failure::new(NO, lost)),
        // Every other failure means that something expected was not observed.
        (Err(failure), None) => {
            Err(failure.message().map_or(Failure::silent(NO), |why| Failure::new(NO, why)))
        }
        (Ok(()), None) => {
            cleared?;
            story.good("All of this was observed. The servers are stopped, and their directory is removed.")
        }
    }
}
