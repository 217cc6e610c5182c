//! `raft-server <NODE_ID> <PORT>`: runs a node until a signal arrives or the node fails.

use std::io::Read;
use std::thread;
use std::time::Duration;

use clap::Args;
use raft_common::system::setting_names::SettingNames;
use raft_common::system::setting_text::variable;
use raft_node::config::{Storage, Tls, TlsMode};
use raft_node::core::types::NodeId;
use raft_node::machine::Machine;
use raft_node::{Node, NodeBuilder, StartError};
use raft_platform::signals::SignalReceiver;
use raft_platform::{SignalKind, process, service};
use tokio::sync::oneshot;

use crate::arg_parsers::port;
use crate::failure::{EXIT_INTERRUPTED, Failure};
use crate::logging;
use crate::settings::{NodeFlags, NodeSettings, SettingLayers, etcd_variables, unknown_variables};
use crate::signals::Signals;
use crate::start_advice::peer_list;

/// `raft-server <NODE_ID> <PORT>`.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// This node's name, one of --peers: 1 to 64 characters of A-Z a-z 0-9 _ . -
    #[arg(required = true)]
    pub(crate) node_id: Option<NodeId>,
    /// The port to listen on, for clients and peers
    #[arg(required = true, value_parser = port)]
    pub(crate) port: Option<u16>,
    /// Stop at the end of stdin, which closes when the parent process exits.
    #[arg(long, hide = true)]
    pub(crate) exit_with_parent: bool,
    #[command(flatten)]
    pub(crate) flags: NodeFlags,
}

/// Runs the node that the arguments describe.
///
/// # Errors
/// When it does not start, fails later, or is interrupted twice.
pub(crate) fn run(args: NodeArgs) -> Result<(), Failure> {
    let (Some(node_id), Some(port)) = (args.node_id, args.port) else {
        return Err(Failure::usage("a node needs a NODE_ID and a PORT (see raft-server --help)"));
    };
    let layers = SettingLayers::load(args.flags.texts(), variable).map_err(Failure::usage)?;
    let settings = layers.node(node_id, port).map_err(Failure::usage)?;
    let _flush = logging::start(settings.log.clone());
    if settings.builder.config().access.token_file.is_none() && layers.effective_value("token-mode").is_some()
    {
        tracing::warn!(
            "--token-mode has no effect without --token-file: anyone can use this node, unless its cluster \
             requires tokens"
        );
    }
    for (variable, advice) in etcd_variables(std::env::vars_os().map(|(name, _)| name)) {
        tracing::warn!(variable, "this variable of etcd has no effect: {advice}");
    }
    run_with(settings, Supervision { exit_with_parent: args.exit_with_parent, logs_readiness: false })
}

/// What the process that has started the node expects of it.
#[derive(Clone, Copy)]
pub(crate) struct Supervision {
    pub(crate) exit_with_parent: bool,
    pub(crate) logs_readiness: bool,
}

/// Runs a node. The caller has started the log.
///
/// # Errors
/// As [`run`].
pub(crate) fn run_with(settings: NodeSettings, supervision: Supervision) -> Result<(), Failure> {
    crate::runtime()?.block_on(serve(settings.builder, settings.drain_delay, supervision))
}

async fn serve(builder: NodeBuilder, drain_delay: Duration, supervision: Supervision) -> Result<(), Failure> {
    let mut signals = Signals::install_for_server().map_err(Failure::usage)?;
    let save = SignalReceiver::new(SignalKind::User1).map_err(Failure::usage)?;
    let parent = watch_parent(supervision.exit_with_parent);
    let node = tokio::select! {
        started = start(builder)? => match started {
            Ok(Ok(node)) => node,
            Ok(Err(StartError::Config(error))) => {
                return Err(Failure::usage(error.message(&SettingNames::FLAGS)));
            }
            Ok(Err(error)) => return Err(Failure::usage(error)),
            Err(_) => return Err(Failure::general("the node's start ended without a result")),
        },
        // The node has served nothing so far, and an interrupted recovery does no harm.
        () = signals.next() => return Ok(()),
    };
    log_start(&node);
    warn_without_tls(&node.config().tls);
    for variable in unknown_variables(std::env::vars_os().map(|(name, _)| name)) {
        tracing::warn!(variable, "this variable has no effect: raft-server --help lists those that have one");
    }
    service::notify("READY=1");
    let saving = tokio::spawn(save_recording_on_signal(node.clone(), save));
    let failed = tokio::select! {
        ended = node.stopped() => ended.err(),
        () = signals.next() => None,
        () = parent => None,
        never = log_readiness(&node), if supervision.logs_readiness => match never {},
    };
    saving.abort();
    if let Some(error) = failed {
        return Err(Failure::general(error));
    }
    tracing::info!("stopping");
    service::notify("STOPPING=1");
    if !drain_delay.is_zero() {
        node.drain();
        tracing::info!(?drain_delay, "draining: /readyz fails, and another signal skips the delay");
        tokio::select! {
            ended = node.stopped() => ended.map_err(Failure::general)?,
            () = tokio::time::sleep(drain_delay) => {}
            () = signals.next() => {}
        }
    }
    tokio::select! {
        () = node.stop() => {}
        () = signals.next() => return Err(Failure::silent(EXIT_INTERRUPTED)),
    }
    tracing::info!("stopped");
    Ok(())
}

/// Starts the node on a separate thread, so that a signal can interrupt the recovery of a long log.
fn start(builder: NodeBuilder) -> Result<oneshot::Receiver<Result<Node, StartError>>, Failure> {
    let (sender, started) = oneshot::channel();
    let spawned = thread::Builder::new().name("start".into()).spawn(move || {
        let _ = sender.send(builder.start(Machine::store()));
    });
    spawned.map_err(|error| {
        Failure::general(format!("cannot start a thread: {error}. Raise the limits on processes and memory"))
    })?;
    Ok(started)
}

/// Logs when the node first serves data. Test fixtures for etcd wait for this text.
async fn log_readiness(node: &Node) -> ! {
    let mut changes = node.leadership();
    while let Some(leadership) = changes.next().await {
        if leadership.leader_id.is_some() && node.ready(Duration::MAX).await.is_ok() {
            tracing::info!("ready to serve client requests");
            break;
        }
    }
    std::future::pending().await
}

/// Saves the recording on each SIGUSR1.
async fn save_recording_on_signal(node: Node, mut reported: SignalReceiver) {
    while reported.recv().await.is_some() {
        match node.save_recording().await {
            Ok(file) => tracing::info!(file = %file.display(), "saved the recording"),
            Err(error) => tracing::warn!("the recording was not saved: {error}"),
        }
    }
}

/// Waits until stdin ends. If that was not requested, waits forever.
async fn watch_parent(is_enabled: bool) {
    if is_enabled {
        process::resume_after_parent();
    }
    let (sender, gone) = oneshot::channel::<()>();
    let watch = move || {
        let mut stdin = std::io::stdin().lock();
        let mut buffer = [0; 64];
        while stdin.read(&mut buffer).is_ok_and(|n| n > 0) {}
        drop(sender);
    };
    if !is_enabled || thread::Builder::new().name("parent".into()).spawn(watch).is_err() {
        std::future::pending::<()>().await;
    }
    let _ = gone.await;
}

/// Clients use the same variable for the CA certificate, so it may be set for them alone.
fn warn_without_tls(tls: &Tls) {
    if tls.mode == TlsMode::Off && tls.cert.as_os_str().is_empty() && !tls.ca.as_os_str().is_empty() {
        let ca = tls.ca.display();
        tracing::warn!(%ca, "this node does not use TLS: --tls-cert and --tls-key are missing");
    }
}

fn log_start(node: &Node) {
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
