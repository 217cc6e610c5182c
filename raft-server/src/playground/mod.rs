//! `raft-server playground`: serves the page that shows simulated servers, and runs the simulator for it.

use std::path::{Path, PathBuf};

use clap::Args;
use raft_node::dashboard::PlaygroundServer;
use raft_sim::playground::{PORT, answer};

use crate::arg_parsers::port;
use crate::failure::{Failure, print_stdout};
use crate::signals::Signals;

/// The files of the page. It takes further ones from the dashboard.
const FILES: &[(&str, &str)] = &[
    ("index.html", include_str!("page/index.html")),
    ("playground.css", include_str!("page/playground.css")),
    ("controls.js", include_str!("page/controls.js")),
    ("early.js", include_str!("page/early.js")),
    ("engine.js", include_str!("page/engine.js")),
    ("film.js", include_str!("page/film.js")),
    ("guide.js", include_str!("page/guide.js")),
    ("inspector.js", include_str!("page/inspector.js")),
    ("lists.js", include_str!("page/lists.js")),
    ("main.js", include_str!("page/main.js")),
    ("overview.js", include_str!("page/overview.js")),
    ("player.js", include_str!("page/player.js")),
    ("ring.js", include_str!("page/ring.js")),
    ("state_table.js", include_str!("page/state_table.js")),
];

/// `raft-server playground`.
#[derive(Debug, Args)]
#[command(after_help = "\
The playground needs no cluster: its servers are simulated, and run the code of
a real node. It has guided tours, and lets you kill servers, partition the
network and wipe disks. It listens on 127.0.0.1 only.

Only the printed URL shows FILE, because it contains a secret.")]
pub(crate) struct PlaygroundArgs {
    /// A node's recording to show, or a run that raft-sim has saved
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// The port to listen on
    #[arg(long, value_name = "PORT", default_value_t = PORT, value_parser = port)]
    port: u16,
}

/// Serves the playground until a signal arrives.
///
/// # Errors
/// When the port is not available, or the file cannot be shown.
pub(crate) fn run(args: &PlaygroundArgs) -> Result<(), Failure> {
    // A check that fails is a panic, which the page shows.
    std::panic::set_hook(Box::new(|_| {}));
    let given = args.file.as_deref().map(read).transpose()?;
    let site = PlaygroundServer::bind(args.port, given)
        .map_err(|error| Failure::usage(format!("{error} with --port")))?;
    crate::run_to_completion(async {
        let mut signals = Signals::install_for_server().map_err(Failure::usage)?;
        print_stdout(&format!("The playground is at {} until Ctrl-C.", site.url()));
        tokio::select! {
            served = site.serve(FILES, answer) => served.map_err(Failure::general),
            () = signals.next() => Ok(()),
        }
    })
}

/// Reads a file, and checks that the playground can show it.
fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let refuse = |why: &str| Failure::usage(format!("{}: {why}", path.display()));
    if path.is_dir() {
        return Err(refuse("this is a directory: raft-server client record saves a recording in a file"));
    }
    let file = std::fs::read(path).map_err(|error| refuse(&error.to_string()))?;
    if file.is_empty() {
        return Err(refuse("the file is empty"));
    }
    let film: serde_json::Value = serde_json::from_str(&answer("file", &file)).unwrap_or_default();
    film["error"].as_str().map_or(Ok(file), |why| Err(refuse(why)))
}
