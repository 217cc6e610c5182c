//! The configuration of a node.

use std::sync::Arc;
use std::time::Duration;

use raft_fork::sync::Mutex;
use raft_node::config::{Access, Storage, Tls};
use raft_node::core::types::NodeId;
use raft_node::settings::{NodeBuilder, Setting, switch};
use raft_node::{Config, Failure};

use crate::arguments::{CStrArg, DisplayName, HandlePtr, setting};
use crate::error::{CallError, CallResult};
use crate::export_to_c::export_to_c;
use crate::out_params::{OutParam, free};
use crate::state_machine::raft_state_machine;
use crate::state_machine_adapter::StateMachineAdapter;
use crate::state_machine_set::StateMachineSet;
use crate::status::raft_status::RAFT_CONFIG;

/// The configuration of a node. raft_node_open() copies it. Free it with raft_node_config_free().
///
/// Defaults: the members are node_0, node_1 and node_2 at 127.0.0.1, ports 12000 to 12002. The node listens
/// on 127.0.0.1 and keeps its log in ./raft-data/NODE_ID. It starts an election after 150 to 300 ms without a
/// leader, and sends a heartbeat every 50 ms when it leads.
#[derive(Debug)]
pub struct raft_node_config {
    builder: Mutex<NodeBuilder>,
    /// Stored separately, so that the configuration remembers its data directory.
    ephemeral: Mutex<bool>,
    /// Applied last, because it depends on the host, which may be set later.
    single: Mutex<bool>,
    /// The state machines. `None` once a node has taken some.
    machines: Mutex<Option<StateMachineSet>>,
}

impl DisplayName for raft_node_config {
    const NAME: &'static str = "the configuration";
}

impl raft_node_config {
    fn new(node_id: NodeId, port: u16) -> raft_node_config {
        raft_node_config {
            builder: Mutex::new(Config::new(node_id, port).into()),
            ephemeral: Mutex::new(false),
            single: Mutex::new(false),
            machines: Mutex::new(Some(StateMachineSet::default())),
        }
    }

    /// Checks the settings and returns the configuration to start a node with. Takes the state machines,
    /// which only one node can have.
    ///
    /// # Errors
    /// When the settings contradict each other, or another node has taken the state machine.
    pub(crate) fn checked(&self) -> Result<(NodeBuilder, StateMachineSet), CallError> {
        let mut builder = self.builder.lock().clone();
        if *self.ephemeral.lock() {
            builder.set("ephemeral", "true")?;
        }
        if *self.single.lock() {
            builder.set("single", "true")?;
        }
        builder.config().validate().map_err(Failure::from)?;
        builder.config_mut().fix_data_dir();
        let mut machines = self.machines.lock();
        let taken = machines.take().ok_or_else(|| config_error(STATE_MACHINE_TAKEN))?;
        if taken.iter().next().is_none() {
            *machines = Some(StateMachineSet::default());
        }
        Ok((builder, taken))
    }
}

const STATE_MACHINE_TAKEN: &str =
    "a node has taken this configuration's state machine: set another one for the next node";

fn config_error(error: impl ToString) -> CallError {
    CallError::new(RAFT_CONFIG, error.to_string())
}

/// Changes a configuration. Any thread may do so at any time.
fn change(config: &HandlePtr<raft_node_config>, apply: impl FnOnce(&mut Config)) -> CallResult {
    apply(config.get()?.builder.lock().config_mut());
    Ok(())
}

/// Changes the timing, which then no longer adapts.
fn fix_timing(config: &HandlePtr<raft_node_config>, apply: impl FnOnce(&mut Config)) -> CallResult {
    config.get()?.builder.lock().config_mut().fixed_timing = true;
    change(config, apply)
}

/// Changes a setting by its name.
fn set(config: &raft_node_config, name: &str, value: &str) -> Result<(), String> {
    match name {
        "ephemeral" => switch(value).map(|ephemeral| *config.ephemeral.lock() = ephemeral),
        "single" => switch(value).map(|single| *config.single.lock() = single),
        _ => Setting::named(name)?.apply(&mut config.builder.lock(), value),
    }
}

fn milliseconds(given: u32) -> Duration {
    Duration::from_millis(given.into())
}

export_to_c!(
    /// Creates a configuration for the node `node_id` (1 to 64 characters of A-Z a-z 0-9 _ . -), which
    /// listens on `port` for clients and other nodes. Everything else has its default.
    ///
    /// `*config` receives the configuration, or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node_id` is NULL or a NUL-terminated string; `config` is NULL or may be written to.
    fn raft_node_config_new(
        node_id: CStrArg,
        port: u16,
        config: OutParam<*mut raft_node_config>,
    ) -> CallResult {
        config.require(raft_node_config::NAME)?;
        let node_id = NodeId::new(node_id.read(setting("the node's id"))?).map_err(config_error)?;
        config.set_boxed(raft_node_config::new(node_id, port));
        Ok(())
    }

    /// Sets any setting of a node, as in raft_node_config_set(config, "max_keys", "1000"). `name` is its key
    /// in raft.toml, and `value` is written as for its flag: `raft-server --help` lists them. Times are in
    /// milliseconds, and switches are "true" or "false". "log_level", "log_format" and "config" belong to
    /// raft-server, not to a node.
    ///
    /// Returns RAFT_CONFIG if there is no such setting, or if the value cannot be read. raft_node_open()
    /// checks the bounds, and whether the settings fit together.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `name` and `value` are NULL or
    /// NUL-terminated strings.
    fn raft_node_config_set(
        config: HandlePtr<raft_node_config>,
        name: CStrArg,
        value: CStrArg,
    ) -> CallResult {
        let key = Setting::named(name.read(setting("the name"))?).map_err(config_error)?.key();
        let value = value.read(setting("the value"))?;
        set(config.get()?, &key, value).map_err(|reason| config_error(format!("{key}: {reason}")))
    }

    /// Sets the members of the cluster, including this node, each with the address at which the others reach
    /// it: "node_0=HOST:PORT,node_1=HOST:PORT". The list has to be the same on every node.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `peers` is NULL or a NUL-terminated
    /// string.
    fn raft_node_config_set_peers(config: HandlePtr<raft_node_config>, peers: CStrArg) -> CallResult {
        set(config.get()?, "peers", peers.read(setting("the peer list"))?).map_err(config_error)
    }

    /// Makes the node join a running cluster, as an alternative to listing the members. `endpoints` are
    /// addresses of members, "HOST:PORT,HOST:PORT"; one reachable member is enough. The node retries until it
    /// is added. This and raft_node_config_set_peers() replace each other: the later call counts.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `endpoints` is NULL or a NUL-terminated
    /// string.
    fn raft_node_config_set_join(config: HandlePtr<raft_node_config>, endpoints: CStrArg) -> CallResult {
        set(config.get()?, "join", endpoints.read(setting("the list"))?).map_err(config_error)
    }

    /// Sets the address to listen on, in place of 127.0.0.1: an IP address or a name of this host. An address
    /// that other hosts can reach also needs a token file, required client certificates, or
    /// raft_node_config_set_insecure().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `host` is NULL or a NUL-terminated
    /// string.
    fn raft_node_config_set_host(config: HandlePtr<raft_node_config>, host: CStrArg) -> CallResult {
        let host = host.parse("the host")?;
        change(&config, |config| config.host = host)
    }

    /// Sets the "HOST:PORT" at which the others reach this node, if it differs from where the node listens,
    /// for example behind a forwarded port.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `address` is NULL or a NUL-terminated
    /// string.
    fn raft_node_config_set_advertise(config: HandlePtr<raft_node_config>, address: CStrArg) -> CallResult {
        let address = address.parse("the address")?;
        change(&config, |config| config.advertise = Some(address))
    }

    /// Sets the directory for the log, in place of ./raft-data/NODE_ID. The node creates it if it does not
    /// exist. The path need not be UTF-8.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `path` is NULL or a NUL-terminated
    /// string.
    fn raft_node_config_set_data_dir(config: HandlePtr<raft_node_config>, path: CStrArg) -> CallResult {
        let path = path.path("the data directory")?;
        change(&config, |config| config.storage = Storage::Directory(path))
    }

    /// Keeps the log only in memory (true) or in the data directory (false, the default). A node that keeps
    /// it in memory loses it when it stops. The cluster then treats the node like one whose disk was wiped:
    /// it may not vote any more.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_ephemeral(config: HandlePtr<raft_node_config>, ephemeral: bool) -> CallResult {
        *config.get()?.ephemeral.lock() = ephemeral;
        Ok(())
    }

    /// Sets the election timeout in milliseconds: how long a node waits without hearing from a leader before
    /// it starts an election. Each timeout is chosen at random between `min_ms` and `max_ms`. `min_ms` has to
    /// be at least twice the heartbeat interval, and `max_ms` at most a minute. By default 150 and 300,
    /// and longer on slow links and overloaded hosts. Once you set them or the heartbeat, they stay fixed.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_election_timeout_ms(
        config: HandlePtr<raft_node_config>,
        min_ms: u32,
        max_ms: u32,
    ) -> CallResult {
        fix_timing(&config, |config| {
            config.timing.election_timeout_min = milliseconds(min_ms);
            config.timing.election_timeout_max = milliseconds(max_ms);
        })
    }

    /// Sets how often, in milliseconds, an idle leader sends heartbeats: from 1 to half of the lower election
    /// timeout; by default 50.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_heartbeat_interval_ms(
        config: HandlePtr<raft_node_config>,
        interval_ms: u32,
    ) -> CallResult {
        fix_timing(&config, |config| config.timing.heartbeat_interval = milliseconds(interval_ms))
    }

    /// Enables TLS, with the node's certificate and key and the CA certificate that has signed those of all
    /// members, in PEM format. `raft-server certs` generates them.
    ///
    /// `mode` is "required", "optional" (TLS with peers and clients that support it) or "off".
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; each other argument is NULL or a
    /// NUL-terminated string.
    fn raft_node_config_set_tls(
        config: HandlePtr<raft_node_config>,
        mode: CStrArg,
        ca_path: CStrArg,
        cert_path: CStrArg,
        key_path: CStrArg,
    ) -> CallResult {
        let mode = mode.parse("the TLS mode")?;
        let ca = ca_path.path("the path of the CA certificate")?;
        let cert = cert_path.path("the path of the certificate")?;
        let key = key_path.path("the path of the key")?;
        change(&config, |config| config.tls = Tls { mode, cert, key, ca, ..config.tls })
    }

    /// Sets whether the node requires client certificates (mutual TLS). False by default.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_tls_client_auth(
        config: HandlePtr<raft_node_config>,
        required: bool,
    ) -> CallResult {
        change(&config, |config| config.tls.client_auth = required)
    }

    /// Requires clients to send an access token. The file contains the root token, which has all permissions
    /// and can create other tokens. All nodes of the cluster have the same file.
    ///
    /// `mode` is "required", or "optional" (clients without a token, too).
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; each other argument is NULL or a
    /// NUL-terminated string.
    fn raft_node_config_set_token_file(
        config: HandlePtr<raft_node_config>,
        mode: CStrArg,
        path: CStrArg,
    ) -> CallResult {
        let mode = mode.parse("the token mode")?;
        let token_file = Some(path.path("the path of the token file")?);
        change(&config, |config| config.access = Access { token_file, mode })
    }

    /// Lets the node listen on an address that other hosts can reach, although it does not authenticate them.
    /// Use this only in trusted networks. False by default.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_insecure(config: HandlePtr<raft_node_config>, insecure: bool) -> CallResult {
        change(&config, |config| config.insecure = insecure)
    }

    /// Sets the size limit in bytes for values that are written through this node: from 1 to 8 MiB, by
    /// default 1.5 MiB.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_max_value_bytes(config: HandlePtr<raft_node_config>, bytes: usize) -> CallResult {
        change(&config, |config| config.max_value_bytes = bytes)
    }

    /// Sets the default timeout of a call in milliseconds: from 1 to an hour, by default 5000. This also
    /// applies to HTTP requests.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_request_timeout_ms(
        config: HandlePtr<raft_node_config>,
        timeout_ms: u32,
    ) -> CallResult {
        change(&config, |config| config.request_timeout = milliseconds(timeout_ms))
    }

    /// Sets the number of threads that serve the node's sockets: from 0 to 256. With 0, the default, the
    /// node's main thread serves them too, which is fastest on few cores.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_io_threads(config: HandlePtr<raft_node_config>, threads: u32) -> CallResult {
        change(&config, |config| config.io_threads = threads as usize)
    }

    /// Sets how many MiB of the node's recording are kept: from 0 to 65536, by default 64. With 0, nothing is
    /// recorded. The recording is in the data directory, or in memory if the log is. It contains keys and
    /// values. `raft-server replay` shows it.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_record_mib(config: HandlePtr<raft_node_config>, mib: u32) -> CallResult {
        change(&config, |config| config.record_mib = mib as usize)
    }

    /// Sets by how many MiB the log grows before a snapshot replaces it: from 0 to 65536, by default 64. If
    /// the last snapshot was larger than that, the log has to grow by as much. With 0, snapshots are taken
    /// only on request. Only the leader's setting counts.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_snapshot_mib(config: HandlePtr<raft_node_config>, mib: u32) -> CallResult {
        change(&config, |config| config.snapshot_mib = mib as usize)
    }

    /// Makes the node replicate a custom state machine beside the key-value store. All nodes of a cluster
    /// need the same one, from bootstrap on. raft_client_propose() and raft_client_query() use it.
    ///
    /// This copies the struct. If it returns RAFT_OK, the library calls `destroy` once it no longer needs the
    /// state machine; after an error, the state machine is still yours. The next raft_node_open() with this
    /// configuration takes the state machine. A further node needs another one. raft_node_start() returns
    /// RAFT_CONFIG if the name or the version is invalid.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `machine` is NULL or points at a struct
    /// of the size that its first field says; the callbacks may be called as raft_state_machine describes.
    fn raft_node_config_set_state_machine(
        config: HandlePtr<raft_node_config>,
        machine: *const raft_state_machine,
    ) -> CallResult {
        // First, because after an error the state machine must not be destroyed.
        let config = config.get()?;
        // SAFETY: guaranteed by the caller.
        let adapter = Arc::new(unsafe { StateMachineAdapter::read(machine) }?);
        let before = config.machines.lock().get_or_insert_default().default_object.replace(adapter);
        // Without the lock, because `destroy` may use the configuration.
        drop(before);
        Ok(())
    }

    /// Adds a shared object: an additional state machine, which raft_client_propose_on() and
    /// raft_client_query_on() reach by its name. A node can have up to 256, with or without
    /// raft_node_config_set_state_machine(), whose rules apply here too. raft_node_start() returns
    /// RAFT_CONFIG if two have the same name.
    ///
    /// The callbacks of different state machines run at the same time, each on a thread of its own. So a slow
    /// one delays no other, and none may read the state of another.
    ///
    /// To add one to a running cluster, do a rolling restart. The cluster runs the object once all its
    /// members have it, and refuses nodes without it from then on.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `machine` is NULL or points at a struct
    /// of the size that its first field says; the callbacks may be called as raft_state_machine describes.
    fn raft_node_config_add_state_machine(
        config: HandlePtr<raft_node_config>,
        machine: *const raft_state_machine,
    ) -> CallResult {
        // First, because after an error the state machine must not be destroyed.
        let config = config.get()?;
        // SAFETY: guaranteed by the caller.
        let adapter = Arc::new(unsafe { StateMachineAdapter::read(machine) }?);
        config.machines.lock().get_or_insert_default().shared.push(adapter);
        Ok(())
    }
);

/// Frees a configuration. Nodes that were opened with it are not affected. Does nothing with NULL.
///
/// Threads: any, once no other thread uses the configuration.
///
/// # Safety
/// `config` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_node_config_free(config: *mut raft_node_config) {
    // SAFETY: guaranteed by the caller.
    unsafe { free(config) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::raft_status;

    #[test]
    fn timing_that_is_set_to_its_default_is_fixed() {
        let is_fixed_after = |set: &dyn Fn(HandlePtr<raft_node_config>) -> raft_status| {
            let mut config = raft_node_config::new(NodeId::new("n").unwrap(), 1);
            assert_eq!(set(HandlePtr::to(&mut config)), raft_status::RAFT_OK);
            config.builder.lock().config().fixed_timing
        };
        // SAFETY: the configuration outlives each call.
        unsafe {
            assert!(!is_fixed_after(&|config| raft_node_config_set_ephemeral(config, true)));
            assert!(is_fixed_after(&|config| raft_node_config_set_election_timeout_ms(config, 150, 300)));
            assert!(is_fixed_after(&|config| raft_node_config_set_heartbeat_interval_ms(config, 50)));
        }
    }
}
