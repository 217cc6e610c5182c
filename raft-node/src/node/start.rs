//! Starts a node: builds its replica and shared state, and runs them on the node's thread.

use std::net::TcpListener;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_common::network::tls::TlsContext;
use raft_common::system::setting_names::SettingNames;
use raft_common::system::{threads, unix_micros};
use raft_core::consensus::{Configuration, Timing};
use raft_core::parts;
use raft_core::replica::{Options, RecoveredState, Replica};
use raft_core::types::{Level, Time};
use raft_fork::sync::Mutex;
use raft_platform::clock::request_precise_timers;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};

use super::driver::{self, Driver};
use super::listeners::{Listeners, choose_port};
use super::snapshots::SnapshotState;
use super::{INBOX_CAPACITY, Lifecycle, LoopLatency, Node, Shared, join, listen_address, members, storage};
use crate::api::error::StartError;
use crate::api::metrics::NodeMetrics;
use crate::disk::atomic_replace::replaced_cluster;
use crate::disk::recorder::{self, Recorder};
use crate::disk::{Completion, Disk};
use crate::machine::{MachineEvent, MachineSet};
use crate::node::access::Authenticator;
use crate::node::inbox::Input;
use crate::node::transport::{LinkStates, PeerConnections};
use crate::node::watchers::Watchers;
use crate::settings::NodeBuilder;
use crate::settings::config::{Config, Storage};

/// How long a stopped node waits for tasks on other threads that cannot be cancelled, such as resolving a
/// host name.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Everything that the node's thread needs.
struct ThreadState {
    node: Node,
    replica: Replica,
    recorder: Recorder,
    disk: Box<dyn Disk>,
    completions: mpsc::UnboundedReceiver<Completion>,
    inbox: mpsc::Receiver<Input>,
    listeners: Listeners<TcpListener>,
    lifecycle: watch::Sender<Lifecycle>,
}

/// The runtimes that end with a node.
struct Runtimes {
    node: Runtime,
    /// For the objects, if the caller has none. They cannot share the node's: its thread waits for some of
    /// their calls, which may in turn wait for a timer or a socket.
    objects: Option<Runtime>,
}

impl Runtimes {
    fn new(with_objects: bool) -> std::io::Result<Runtimes> {
        let _opening = raft_fork::ForkGuard::begin();
        let node = Builder::new_current_thread().enable_all().build()?;
        let start = || workers(Builder::new_multi_thread().thread_name("raft-tasks"), 1);
        Ok(Runtimes { node, objects: with_objects.then(start).transpose()? })
    }
}

/// Background tasks that use the node's handle. Their modules import this one, so the caller passes them in.
#[derive(Clone, Copy)]
pub(crate) struct NodeTasks {
    /// Serves clients and peers until the last argument becomes true.
    pub(crate) serve: fn(Listeners, Node, watch::Receiver<bool>) -> BoxedTask,
    /// Saves the recording if the node fails.
    pub(crate) save_failure: fn(Node) -> BoxedTask,
}

type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Node {
    pub(crate) fn start_with_tasks(
        tasks: NodeTasks,
        NodeBuilder { config }: NodeBuilder,
        machines: MachineSet,
    ) -> Result<Node, StartError> {
        let callers_runtime = tokio::runtime::Handle::try_current();
        // Use another thread to write files: the caller's thread may get SIGXFSZ when a file is too large.
        let thread = threads::spawn("raft-open", move || {
            threads::inside(&config.node_id.clone(), || {
                let runtimes = Runtimes::new(callers_runtime.is_err() && machines.has_objects())?;
                // The objects' threads inherit this, so that they can spawn tasks.
                let own = runtimes.objects.as_ref().unwrap_or(&runtimes.node);
                let objects_runtime = callers_runtime.unwrap_or_else(|_| own.handle().clone());
                let _context = objects_runtime.enter();
                start_here(runtimes, tasks, config, machines)
            })
        })?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// Completes and checks the configuration. Returns the listener, if it took one to choose the port.
fn complete(config: &mut Config, machines: &MachineSet) -> Result<Option<TcpListener>, StartError> {
    let early = choose_port(config)?;
    config.validate()?;
    if config.replace.is_some() && config.join.is_empty() {
        let SettingNames { replace, join, peers, .. } = config.setting_names;
        let reason = format!("{replace} needs {join}, with the address of a member, instead of {peers}");
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, reason).into());
    }
    machines.check().map_err(StartError::Machine)?;
    config.fix_data_dir();
    machines.place_in(&config.storage);
    Ok(early)
}

fn start_here(
    runtimes: Runtimes,
    tasks: NodeTasks,
    mut config: Config,
    machines: MachineSet,
) -> Result<Node, StartError> {
    let early = complete(&mut config, &machines)?;
    let tls_context = TlsContext::new(&config.tls, &config.node_id, &config.identity_rules())?;
    let authenticator = Authenticator::new(&config.access)?;
    // Other servers cannot know a port that the system has just chosen.
    let is_unknown = early.is_some() && config.advertise.is_none();
    let (listeners, listens_on) = Listeners::open(early, &config)?;
    let (stored, dir) = storage::open(&config, &machines)?;
    let origin = Instant::now();
    let options = options_of(&config, config.supported_level(stored.level()), driver::elapsed(origin))?;
    let (inbox_sender, inbox) = mpsc::channel(INBOX_CAPACITY);
    let (report, completions) = mpsc::unbounded_channel();
    let (machine, objects) = machines.build(machine_notifier(&inbox_sender))?;
    if !objects.is_empty() {
        // A recording could only be replayed with the same objects.
        config.record_mib = 0;
    }
    let links = LinkStates::at(stored.level(), options.level, Arc::clone(&objects));
    let mut replica = replica_of(&config, is_unknown, stored, machine, options);
    objects.resume(&mut replica, &config);
    let metrics = Arc::new(NodeMetrics::new(config.log_slow));
    let (disk, in_memory) = storage::disk_of(dir, &metrics, report)?;
    // Open the recorder last: the data directory is locked by then, and known to contain a log.
    let (recorder, recording_store) = recorder::open(&config);
    let (lifecycle, lifecycle_receiver) = watch::channel(Lifecycle::Running);
    let (end, ended) = watch::channel(());
    let shared = Shared {
        leadership: watch::Sender::default(),
        leader_queries: Default::default(),
        join_state: join::JoinState::default(),
        recovered_from: recovered_from(&config, &replica),
        members: watch::Sender::new(members::of_replica(&config, &replica)),
        unavailable: watch::Sender::new(super::availability::Unavailable::of(&replica)),
        is_starting: replica.is_starting().into(),
        is_catching_up: false.into(),
        watchers: Watchers::new(config.limits.watchers),
        wait_lists: Default::default(),
        config,
        objects,
        listens_on,
        inbox: inbox_sender,
        origin,
        lifecycle: lifecycle_receiver,
        local_sessions: Default::default(),
        local_leases: Default::default(),
        local_job_waits: Default::default(),
        background: Default::default(),
        stop_requested: watch::Sender::new(false),
        is_draining: false.into(),
        ended,
        thread: Mutex::new(None),
        recording_store,
        snapshots: SnapshotState { in_memory, progress: watch::Sender::new(replica.snapshots()) },
        loop_latency: LoopLatency::new(),
        metrics,
        metrics_source: Default::default(),
        links,
        tls_context,
        authenticator,
        process: replica.consensus().run().id,
        cluster_id: Default::default(),
        saved: watch::Sender::new(false),
    };
    let node = Node { shared: Arc::new(shared) };
    let parts =
        ThreadState { node: node.clone(), replica, recorder, disk, completions, inbox, listeners, lifecycle };
    *node.shared.thread.lock() = Some(spawn(runtimes, parts, tasks, end)?);
    Ok(node)
}

/// How many bytes of the log's latest entries a node with a data directory keeps in memory.
const LOG_CACHE_BYTES: usize = 64 << 20;

/// Returns the cluster from which this node's was recovered.
fn recovered_from(config: &Config, replica: &Replica) -> Option<raft_core::types::ClusterId> {
    replaced_cluster(config.storage.directory()?, replica.consensus().cluster_id()?)
}

/// Creates the replica. If it bootstraps a cluster alone, it first waits for the members of an existing one,
/// unless its address `is_unknown` to them.
fn replica_of(
    config: &Config,
    is_unknown: bool,
    stored: RecoveredState,
    machine: parts::CompositeMachine,
    options: Options,
) -> Replica {
    let mut replica = Replica::with_parts(stored.rebuilding_history(), machine, options);
    replica.set_unix_time(Duration::from_micros(unix_micros()));
    replica.use_routes(config.peers.clone());
    if is_unknown {
        replica.wait_for_nobody();
    } else {
        replica.wait_for_others(listen_address::bootstrap_delay(config));
    }
    if !join::other_addresses(config).is_empty() {
        replica.expect_other_voters();
    }
    if config.is_standalone() {
        replica.set_standalone();
    }
    if config.timing == Timing::default() && !config.fixed_timing {
        replica.enable_adaptive_timing();
    }
    if let Storage::Directory(_) = config.storage {
        replica.limit_log_memory(LOG_CACHE_BYTES);
        replica.retain_history((config.history_mib as u64) << 20);
    }
    replica
}

fn options_of(config: &Config, level: Level, now: Time) -> Result<Options, StartError> {
    Ok(Options {
        configuration: bootstrap(config),
        timing: config.timing,
        seed: storage::random()?,
        snapshot_every: config.snapshot_every(),
        level,
        now,
    })
}

/// Returns what a state machine on its own thread calls to wake the event loop.
fn machine_notifier(inbox: &mpsc::Sender<Input>) -> impl Fn(MachineEvent) + Send + Sync + 'static {
    let inbox = inbox.downgrade();
    move |event| {
        let Some(inbox) = inbox.upgrade() else { return };
        match event {
            // If the inbox is full, the loop is about to run anyway.
            MachineEvent::Ready => drop(inbox.try_send(Input::MachineReady)),
            // Ignore the error: the node has ended.
            MachineEvent::Failed(reason) => drop(inbox.blocking_send(Input::Fail { reason })),
        }
    }
}

/// Runs the node in its own thread, which drops `end` at its end.
fn spawn(
    Runtimes { node: runtime, objects }: Runtimes,
    parts: ThreadState,
    tasks: NodeTasks,
    end: watch::Sender<()>,
) -> Result<JoinHandle<()>, StartError> {
    let lifecycle = parts.lifecycle.clone();
    let saved = parts.node.shared.saved.clone();
    request_precise_timers();
    if let Some(warning) = parts.node.open_access_warning() {
        runtime.spawn(parts.node.clone().warn_unless_tokens_are_required(warning));
    }
    let thread = threads::spawn_inside("raft-node", move || {
        // Report a panic to the node's clients as a failure, instead of ending the host's process.
        match catch_unwind(AssertUnwindSafe(|| runtime.block_on(run(parts, tasks)))) {
            Ok(Some(workers)) => workers.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT),
            Ok(None) => {}
            Err(panic) => {
                lifecycle.send_replace(Lifecycle::Failed(describe_panic(&*panic)));
            }
        }
        objects.into_iter().chain([runtime]).for_each(|it| it.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT));
        saved.send_replace(true);
        drop(end);
    })?;
    Ok(thread)
}

/// Returns the members to use until the log contains a configuration. A node that joins a cluster gets them
/// from its members.
fn bootstrap(config: &Config) -> Configuration {
    if !config.join.is_empty() {
        return Configuration::waiting(config.node_id.clone(), config.advertised());
    }
    let own = (config.node_id.clone(), config.advertised());
    let others = config.peers.clone().into_iter().filter(|(id, _)| *id != config.node_id);
    Configuration::with_addresses(others.chain([own]))
}

/// Runs the node until it has stopped. Returns the threads for sockets, because async code cannot wait for
/// them to end.
async fn run(parts: ThreadState, tasks: NodeTasks) -> Option<Runtime> {
    let ThreadState { node, replica, recorder, disk, completions, inbox, listeners, lifecycle } = parts;
    let config = node.config();
    let streams = PeerConnections::new(
        config,
        node.connector().clone(),
        node.authenticator().node_tokens().cloned(),
        replica.consensus().incarnation(),
        node.process(),
        node.links().clone(),
        node.inbox(),
    );
    let (shut_down, shutting_down) = watch::channel(false);
    let serve = {
        let node = node.clone();
        async move {
            tokio::spawn(node.clone().run_leader_queries());
            match listeners.register() {
                Ok(listeners) => (tasks.serve)(listeners, node, shutting_down).await,
                Err(error) => tracing::error!(%error, "cannot serve"),
            }
        }
    };
    let start_workers = || workers(&mut Builder::new_multi_thread(), config.io_threads);
    let workers = match (config.io_threads > 0).then(start_workers).transpose() {
        Ok(workers) => workers,
        Err(error) => {
            lifecycle
                .send_replace(Lifecycle::Failed(format!("cannot start the threads for sockets: {error}")));
            return None;
        }
    };
    let server = match &workers {
        Some(workers) => workers.spawn(serve),
        None => tokio::spawn(serve),
    };
    let driver = Driver::new(node.clone(), replica, recorder, disk, streams, lifecycle.clone());
    tokio::spawn((tasks.save_failure)(node.clone()));
    tokio::spawn(node.clone().require_tokens());
    tokio::spawn(node.clone().report_standalone());
    if !config.join.is_empty() {
        tokio::spawn(join::join(node.clone()));
    }
    warn_of_settings(&node);
    // Run the driver in a separate task: if it panics, the server continues and reports the failure.
    let driven = tokio::spawn(driver.run(inbox, completions)).await;
    let (reason, failed_node) = match driven {
        Ok(Ok(())) => (None, None),
        Ok(Err(failed_node)) => (Some(describe_panic(&*failed_node.panic)), Some(failed_node)),
        Err(ended) => {
            (Some(ended.try_into_panic().map_or_else(|e| e.to_string(), |p| describe_panic(&*p))), None)
        }
    };
    if let Some(reason) = reason {
        tracing::error!(reason, "the node has failed");
        lifecycle.send_replace(Lifecycle::Failed(reason.clone()));
        node.shared.watchers.end(&node.termination_error(), true);
        // Report the failure to clients until the host stops the node.
        match failed_node {
            Some(failed_node) => failed_node.serve_failure(&node, &reason).await,
            None => drop(node.shared.stop_requested.subscribe().wait_for(|requested| *requested).await),
        }
    }
    shut_down.send_replace(true);
    let _ = server.await;
    lifecycle.send_replace(Lifecycle::Stopped);
    workers
}

/// Starts a runtime with worker threads.
fn workers(builder: &mut Builder, count: usize) -> std::io::Result<Runtime> {
    threads::start_runtime(builder.worker_threads(count).on_thread_start(threads::inherited()).enable_all())
}

/// Logs what an operator should change about a node that works.
fn warn_of_settings(node: &Node) {
    node.warn_if_unreachable();
    let acceptor = Arc::clone(node.acceptor());
    tokio::spawn(async move { acceptor.watch_certificates().await });
}

fn describe_panic(panic: &(dyn std::any::Any + Send)) -> String {
    format!("a bug: {}. Please report it; the data directory is unchanged", threads::panic_text(panic))
}
