//! Starts a node: opens the port and the data directory, recovers the log, starts the threads.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_core::consensus::Configuration;
use raft_core::consensus::Timing;
use raft_core::log::{Identity, LogOptions, create, recover_partly};
use raft_core::parts;
use raft_core::replica::{Options, RecoveredState, Replica};
use raft_core::types::{Incarnation, Level, Time};
use raft_fork::sync::Mutex;
use raft_platform::clock::request_precise_timers;
use raft_platform::net::command_to_find_listener;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};

use super::driver::{self, Driver};
use super::port_owner::{PortOwner, describe_other_node};
use super::snapshots::SnapshotState;
use super::{
    INBOX_CAPACITY, Lifecycle, LoopLatency, Node, Shared, join, listen_address, members, split_cluster,
};
use crate::api::error::StartError;
use crate::api::metrics::NodeMetrics;
use crate::disk::offline;
use crate::disk::recorder::{self, Recorder};
use crate::disk::{Completion, DataDir, Disk, DiskThread, MemoryDisk, MemoryFiles};
use crate::machine::{MachineEvent, MachineSet};
use crate::network::sockets;
use crate::network::tls::TlsContext;
use crate::node::access::{Authenticator, Caller};
use crate::node::inbox::Input;
use crate::node::transport::{LinkStates, PeerConnections};
use crate::node::watchers::Watchers;
use crate::settings::config::{Config, Storage, parse_host, split_address};
use crate::settings::{NodeBuilder, ServerOptions};
use crate::system::threads;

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

/// The sockets on which a node listens.
pub(crate) struct Listeners<T = tokio::net::TcpListener> {
    /// For clients and peers.
    pub(crate) main: Vec<T>,
    /// For health checks and metrics only.
    pub(crate) metrics: Option<T>,
}

impl Listeners<TcpListener> {
    /// Opens the sockets, and returns the address of the first. That is `early`, if the port was chosen.
    fn open(
        early: Option<TcpListener>,
        config: &Config,
        options: &ServerOptions,
    ) -> Result<(Self, SocketAddr), StartError> {
        let data_dir = match &config.storage {
            Storage::Directory(path) => Some(path.as_path()),
            Storage::Ephemeral => None,
        };
        let main = early.map_or_else(|| listen_for(parse_host(&config.host)?, config.port, data_dir), Ok)?;
        let listens_on = listen_address::check(config, main.local_addr()?)?;
        let listen_at = |address: &String| {
            let (host, port) = split_address(address)?;
            listen(host, port)
        };
        let additional = options.additional_addresses.iter().map(listen_at);
        let main = std::iter::once(Ok(main)).chain(additional).collect::<Result<_, _>>()?;
        let metrics = options.metrics_address.as_ref().map(listen_at).transpose()?;
        Ok((Listeners { main, metrics }, listens_on))
    }

    /// Registers the sockets with the current runtime.
    fn register(self) -> std::io::Result<Listeners> {
        let register = tokio::net::TcpListener::from_std;
        let main = self.main.into_iter().map(register).collect::<Result<_, _>>()?;
        Ok(Listeners { main, metrics: self.metrics.map(register).transpose()? })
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
        NodeBuilder { config, options }: NodeBuilder,
        machines: MachineSet,
    ) -> Result<Node, StartError> {
        let runtime = tokio::runtime::Handle::try_current().ok();
        // Use another thread to write files: the caller's thread may get SIGXFSZ when a file is too large.
        let thread = threads::spawn("raft-open", move || {
            // The objects' threads inherit the caller's runtime.
            let _context = runtime.as_ref().map(tokio::runtime::Handle::enter);
            let id = config.node_id.clone();
            threads::inside(&id, || start_here(tasks, config, &options, machines))
        })?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// Completes and checks the configuration. Returns the listener, if it took one to choose the port.
fn complete(
    config: &mut Config,
    server: &ServerOptions,
    machines: &MachineSet,
) -> Result<Option<TcpListener>, StartError> {
    let early = choose_port(config)?;
    config.validate()?;
    if server.replace.is_some() && config.join.is_empty() {
        let reason = "--replace needs --join, with the address of a member, instead of --peers";
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, reason).into());
    }
    machines.check().map_err(StartError::Machine)?;
    config.fix_data_dir();
    machines.place_in(&config.storage);
    Ok(early)
}

fn start_here(
    tasks: NodeTasks,
    mut config: Config,
    server: &ServerOptions,
    machines: MachineSet,
) -> Result<Node, StartError> {
    let early = complete(&mut config, server, &machines)?;
    let tls_context = TlsContext::new(&config.tls, &config.node_id, &server.identity_rules(&config))?;
    let authenticator = Authenticator::new(&config.access)?;
    // Other servers cannot know a port that the system has just chosen.
    let is_unknown = early.is_some() && config.advertise.is_none();
    let (listeners, listens_on) = Listeners::open(early, &config, server)?;
    let (stored, dir) = open(&config, &machines)?;
    let origin = Instant::now();
    let options = options_of(&config, server.supported_level(stored.level()), driver::elapsed(origin))?;
    let (inbox_sender, inbox) = mpsc::channel(INBOX_CAPACITY);
    let (report, completions) = mpsc::unbounded_channel();
    let (machine, objects) = machines.build(machine_notifier(&inbox_sender))?;
    if !objects.is_empty() {
        // A recording could only be replayed with the same objects.
        config.record_mib = 0;
    }
    let links = LinkStates::at(stored.level(), options.level, Arc::clone(&objects));
    let replica = replica_of(&config, server, is_unknown, stored, machine, options);
    let metrics = Arc::new(NodeMetrics::new(config.log_slow));
    let (disk, in_memory) = disk_of(dir, &metrics, report)?;
    // Open the recorder last: the data directory is locked by then, and known to contain a log.
    let (recorder, archive) = recorder::open(&config);
    let (lifecycle, lifecycle_receiver) = watch::channel(Lifecycle::Running);
    let (end, ended) = watch::channel(());
    let shared = Shared {
        leadership: watch::Sender::default(),
        leader_queries: Default::default(),
        join_state: split_cluster::JoinState::new(server.replace.clone()),
        members: watch::Sender::new(members::of_replica(&config, &replica)),
        unavailable: watch::Sender::new(super::availability::Unavailable::of(&replica)),
        is_starting: replica.is_starting().into(),
        watchers: Watchers::new(config.limits.watchers),
        config,
        options: server.clone(),
        objects,
        listens_on,
        inbox: inbox_sender,
        origin,
        lifecycle: lifecycle_receiver,
        local_sessions: Default::default(),
        local_leases: Default::default(),
        background: Default::default(),
        stop_requested: watch::Sender::new(false),
        is_draining: false.into(),
        ended,
        thread: Mutex::new(None),
        archive,
        snapshots: SnapshotState { in_memory, progress: watch::Sender::new(replica.snapshots()) },
        loop_latency: LoopLatency::new(),
        metrics,
        server: Default::default(),
        links,
        tls_context,
        authenticator,
        process: replica.consensus().run().id,
        cluster_id: Default::default(),
        saved: watch::Sender::new(false),
    };
    let node = Node { shared: Arc::new(shared), caller: Caller::Member };
    let parts =
        ThreadState { node: node.clone(), replica, recorder, disk, completions, inbox, listeners, lifecycle };
    *node.shared.thread.lock() = Some(spawn(parts, tasks, end)?);
    Ok(node)
}

/// How many bytes of the log's latest entries a node with a data directory keeps in memory.
const LOG_CACHE_BYTES: usize = 64 << 20;

/// How many bytes of committed entries a node loads when it starts. It reads the others as it applies them.
const LOADED_LOG_BYTES: usize = 16 << 20;

/// Creates the replica. If it bootstraps a cluster alone, it first waits for the members of an existing one,
/// unless its address `is_unknown` to them.
fn replica_of(
    config: &Config,
    server: &ServerOptions,
    is_unknown: bool,
    stored: RecoveredState,
    machine: parts::CompositeMachine,
    options: Options,
) -> Replica {
    let mut replica = Replica::with_parts(stored.rebuilding_history(), machine, options);
    replica.set_unix_time(Duration::from_micros(offline::unix_micros()));
    replica.use_routes(config.peers.clone());
    if is_unknown {
        replica.wait_for_nobody();
    } else {
        replica.wait_for_others(listen_address::bootstrap_delay(config));
    }
    if !join::other_addresses(config).is_empty() {
        replica.expect_other_voters();
    }
    if config.timing == Timing::default() && !server.fixed_timing {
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
        seed: random()?,
        snapshot_every: config.snapshot_every(),
        level,
        now,
    })
}

/// Listens on a free port if the configuration names none.
fn choose_port(config: &mut Config) -> Result<Option<TcpListener>, StartError> {
    if config.port != 0 {
        return Ok(None);
    }
    let listener = listen(parse_host(&config.host)?, 0)?;
    config.port_chosen(listener.local_addr()?.port());
    Ok(Some(listener))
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
fn spawn(parts: ThreadState, tasks: NodeTasks, end: watch::Sender<()>) -> Result<JoinHandle<()>, StartError> {
    let lifecycle = parts.lifecycle.clone();
    let saved = parts.node.shared.saved.clone();
    request_precise_timers();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let thread = threads::spawn_inside("raft-node", move || {
        // Report a panic to the node's clients as a failure, instead of ending the host's process.
        match catch_unwind(AssertUnwindSafe(|| runtime.block_on(run(parts, tasks)))) {
            Ok(Some(workers)) => workers.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT),
            Ok(None) => {}
            Err(panic) => {
                lifecycle.send_replace(Lifecycle::Failed(describe_panic(&*panic)));
            }
        }
        runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
        saved.send_replace(true);
        drop(end);
    })?;
    Ok(thread)
}

/// Creates the node's disk, and the files of a node without a data directory.
fn disk_of(
    dir: Option<DataDir>,
    metrics: &Arc<NodeMetrics>,
    report: mpsc::UnboundedSender<Completion>,
) -> Result<(Box<dyn Disk>, MemoryFiles), StartError> {
    // Ignore the error: the node has ended.
    let report = move |completion| drop(report.send(completion));
    let Some(dir) = dir else {
        let disk = MemoryDisk::new(report);
        let snapshots = disk.snapshots();
        return Ok((Box::new(disk), snapshots));
    };
    let disk = DiskThread::spawn_timed(dir, Arc::clone(metrics), report)?;
    Ok((Box::new(disk), MemoryFiles::default()))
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
    let states = node.links().clone();
    let connector = node.connector().clone();
    let streams = PeerConnections::new(
        config,
        connector,
        node.authenticator().node_tokens().cloned(),
        replica.consensus().incarnation(),
        node.process(),
        states.clone(),
        node.inbox(),
    );
    let (shut_down, shutting_down) = watch::channel(false);
    let workers = (config.io_threads > 0).then(|| workers(config.io_threads));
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
    let workers = match workers.transpose() {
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
    tokio::spawn(split_cluster::detect_split_cluster(node.clone(), split_cluster::known_members(&replica)));
    let driver = Driver::new(node.clone(), replica, recorder, disk, streams, states, lifecycle.clone());
    tokio::spawn((tasks.save_failure)(node.clone()));
    tokio::spawn(node.clone().require_tokens());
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
        node.shared.watchers.end(&node.gone(), true);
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

/// Starts threads for sockets.
fn workers(count: usize) -> std::io::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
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

/// Returns a random number from the operating system, for a seed or an incarnation.
fn random() -> Result<u64, StartError> {
    getrandom::u64().map_err(|error| StartError::System(std::io::Error::other(error.to_string())))
}

/// Listens on the address. This comes first, so that an occupied port is reported before anything is written.
pub(crate) fn listen(host: &str, port: u16) -> Result<TcpListener, StartError> {
    listen_for(host, port, None)
}

fn listen_for(host: &str, port: u16, data_dir: Option<&Path>) -> Result<TcpListener, StartError> {
    let failed = |reason: String| StartError::Listen { address: format!("{host}:{port}"), reason };
    let addresses = (host, port).to_socket_addrs().map_err(|error| failed(error.to_string()))?;
    let mut last = failed("the name has no address".to_owned());
    for address in addresses {
        match sockets::listen(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = failed(explain_bind(&error, address, data_dir)),
        }
    }
    Err(last)
}

fn explain_bind(error: &std::io::Error, address: SocketAddr, data_dir: Option<&Path>) -> String {
    let port = address.port();
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            let node = data_dir.and_then(|own| describe_other_node(address, own));
            let holder = node.or_else(|| PortOwner::of(address).map(PortOwner::advice));
            let command = command_to_find_listener(port);
            holder.unwrap_or_else(|| {
                format!("the port is in use; stop what listens there ({command} shows it) or choose another")
            })
        }
        std::io::ErrorKind::AddrNotAvailable => "this host does not have that address".to_owned(),
        std::io::ErrorKind::PermissionDenied => {
            format!("not permitted; ports below 1024 need privileges, and {port} may be reserved")
        }
        _ => error.to_string(),
    }
}

/// Opens the node's data, or creates it.
fn open(config: &Config, machines: &MachineSet) -> Result<(RecoveredState, Option<DataDir>), StartError> {
    match &config.storage {
        Storage::Directory(path) => open_directory(path, config, machines),
        Storage::Ephemeral => {
            let identity = Identity::new(config.node_id.clone(), Incarnation(random()?));
            let (writer, _) = create(&identity, LogOptions::default());
            Ok((RecoveredState::fresh(identity, writer.without_disk()), None))
        }
    }
}

fn open_directory(
    path: &Path,
    config: &Config,
    machines: &MachineSet,
) -> Result<(RecoveredState, Option<DataDir>), StartError> {
    let node_id = &config.node_id;
    let unusable = |error: &dyn std::fmt::Display| StartError::DataDirectory(error.to_string());
    let dir = DataDir::open(path).map_err(|error| unusable(&error))?;
    let damaged = |error: &dyn std::fmt::Display| StartError::Damaged(format!("{}: {error}", path.display()));
    let found = recover_partly(&dir, node_id, LogOptions::default(), LOADED_LOG_BYTES);
    let stored = match found.map_err(|error| damaged(&error))? {
        None => {
            let identity = Identity::new(node_id.clone(), Incarnation(random()?));
            let (writer, ops) = create(&identity, LogOptions::default());
            dir.apply(&ops).map_err(|error| unusable(&error))?;
            let start = if config.join.is_empty() { "starts a new cluster" } else { "joins a cluster" };
            tracing::info!("{} has no data yet, so this node {start}", path.display());
            RecoveredState::fresh(identity, writer)
        }
        Some(found) => {
            let recovered = found.recovered();
            let check = offline::check_first_start(&dir, path, recovered, config);
            check.map_err(StartError::DataDirectory)?;
            machines.check_log(&found).map_err(|error| unusable(&format!("{}: {error}", path.display())))?;
            if let Some(torn) = &recovered.torn {
                let file = &torn.file;
                let offset = torn.offset;
                let bytes = torn.dropped_bytes;
                tracing::warn!(
                    file,
                    offset,
                    bytes,
                    "removed an incomplete write that a crash left at the end of the log; it was not \
                     acknowledged"
                );
            }
            dir.apply(&recovered.repairs).map_err(|error| unusable(&error))?;
            RecoveredState::from(found)
        }
    };
    Ok((stored, Some(dir)))
}
