//! `raft-server <NODE_ID> <PORT>`: runs a node until a signal arrives or the node fails.

use std::io::Read;
use std::thread;

use raft_node::config::{Storage, Tls, TlsMode};
use raft_node::text::variable;
use raft_node::{Config, Node, StartError};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::args::NodeArgs;
use crate::failure::{Failure, INTERRUPTED, NO};
use crate::logging;
use crate::notify;
use crate::program::peer_list;
use crate::settings::{Layers, NodeSettings, strays};
use crate::signals::{self, Signals};

/// Runs the node that the arguments describe.
///
/// # Errors
/// When it does not start, fails later, or is interrupted twice.
pub(crate) fn run(args: NodeArgs) -> Result<(), Failure> {
    let (Some(node_id), Some(port)) = (args.node_id, args.port) else {
        return Err(Failure::usage("a node needs a NODE_ID and a PORT (see raft-server --help)"));
    };
    let layers = Layers::load(args.flags.texts(), variable).map_err(Failure::usage)?;
    let NodeSettings { config, log } = layers.node(node_id, port).map_err(Failure::usage)?;
    let _flush = logging::start(log);
    if config.access.token_file.is_none() && layers.strongest("token-mode").is_some() {
        tracing::warn!(
            "--token-mode has no effect without --token-file: everybody may use this node, unless its cluster requires tokens"
        );
    }
    crate::runtime()?.block_on(serve(config, args.exit_with_parent))
}

async fn serve(config: Config, exit_with_parent: bool) -> Result<(), Failure> {
    let mut signals = Signals::take_as_server().map_err(Failure::usage)?;
    let save = signal(SignalKind::user_defined1()).map_err(Failure::usage)?;
    let parent = watch_parent(exit_with_parent);
    let started = start(config);
    let node = tokio::select! {
        started = started => match started {
            Ok(Ok(node)) => node,
            Ok(Err(error)) => return Err(Failure::usage(error)),
            Err(_) => return Err(Failure::new(NO, "the node's start ended without a result")),
        },
        // The node has served nothing so far, and an interrupted recovery does no harm.
        () = signals.next() => return Ok(()),
    };
    announce(&node);
    warn_without_tls(&node.config().tls);
    for variable in strays(std::env::vars_os().map(|(name, _)| name)) {
        tracing::warn!(variable, "this variable has no effect: raft-server --help lists those that have one");
    }
    notify::tell(notify::READY);
    let saving = tokio::spawn(save_when_told(node.clone(), save));
    let failed = tokio::select! {
        ended = node.stopped() => ended.err(),
        () = signals.next() => None,
        () = parent => None,
    };
    saving.abort();
    if let Some(error) = failed {
        return Err(Failure::new(NO, error));
    }
    tracing::info!("stopping");
    notify::tell(notify::STOPPING);
    tokio::select! {
        () = node.stop() => {}
        () = signals.next() => return Err(Failure::silent(INTERRUPTED)),
    }
    tracing::info!("stopped");
    Ok(())
}

/// Starts the node on a separate thread, so that a signal can interrupt the recovery of a long log.
fn start(config: Config) -> oneshot::Receiver<Result<Node, StartError>> {
    let (tell, started) = oneshot::channel();
    let told = thread::Builder::new().name("start".into()).spawn(move || {
        let _ = tell.send(Node::start(config));
    });
    // Ignore the error: without the thread the sender is dropped, and the receiver notices.
    drop(told);
    started
}

/// Saves the recording on each SIGUSR1.
async fn save_when_told(node: Node, mut told: Signal) {
    while told.recv().await.is_some() {
        match node.save_recording().await {
            Ok(file) => tracing::info!(file = %file.display(), "saved the recording"),
            Err(error) => tracing::warn!("the recording was not saved: {error}"),
        }
    }
}

/// Waits until stdin ends. If that was not requested, waits for ever.
async fn watch_parent(asked: bool) {
    if asked {
        signals::continue_after_parent();
    }
    let (tell, gone) = oneshot::channel::<()>();
    let watch = move || {
        let mut stdin = std::io::stdin().lock();
        let mut buffer = [0; 64];
        while stdin.read(&mut buffer).is_ok_and(|n| n > 0) {}
        drop(tell);
    };
    if !asked || thread::Builder::new().name("parent".into()).spawn(watch).is_err() {
        std::future::pending::<()>().await;
    }
    let _ = gone.await;
}

/// Clients use the same variable for the authority, so it may be set for them alone.
fn warn_without_tls(tls: &Tls) {
    if tls.mode == TlsMode::Off && tls.cert.as_os_str().is_empty() && !tls.ca.as_os_str().is_empty() {
        let ca = tls.ca.display();
        tracing::warn!(%ca, "this node does not use TLS: --tls-cert and --tls-key are missing");
    }
}

fn announce(node: &Node) {
    let config = node.config();
    let data_dir = match &config.storage {
        Storage::Directory(directory) => directory.display().to_string(),
        Storage::Ephemeral => "none: ephemeral".to_owned(),
    };
    tracing::info!(
        node_id = %config.node_id,
        address = %node.listens_on(),
        advertised = config.advertised(),
        data_dir,
        peers = peer_list(&config.peers),
        "started"
    );
}
