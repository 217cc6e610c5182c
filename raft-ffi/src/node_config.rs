//! The configuration of a node.

use std::sync::Arc;
use std::time::Duration;

use raft_fork::sync::Mutex;
use raft_node::Config;
use raft_node::config::{Access, Storage, Tls};
use raft_node::core::types::NodeId;
use raft_node::settings::{Setting, switch};

use crate::exported::exported;
use crate::host::Host;
use crate::hosts::Hosts;
use crate::input::{Named, Object, Text, setting};
use crate::machine::raft_state_machine;
use crate::output::{Out, free};
use crate::problem::{Outcome, Problem};
use crate::status::raft_status::RAFT_CONFIG;

/// The configuration of a node. raft_node_open() copies it. Free it with raft_node_config_free().
///
/// Defaults: the members are node_0, node_1 and node_2 at 127.0.0.1, ports 12000 to 12002. The node listens
/// on 127.0.0.1 and keeps its log in ./raft-data/NODE_ID. It starts an election after 150 to 300 ms without a
/// leader, and sends a heartbeat every 50 ms when it leads.
#[derive(Debug)]
pub struct raft_node_config {
    config: Mutex<Config>,
    /// Kept apart, so that the configuration remembers its data directory.
    ephemeral: Mutex<bool>,
    /// The state machines. `None` once a node has taken some.
    hosts: Mutex<Option<Hosts>>,
}

impl Named for raft_node_config {
    const NAME: &'static str = "the configuration";
}

impl raft_node_config {
    /// Checks the settings and returns the configuration to start a node with. Takes the state machines,
    /// which only one node can have.
    ///
    /// # Errors
    /// When the settings contradict each other, or another node has taken the state machine.
    pub(crate) fn checked(&self) -> Result<(Config, Hosts), Problem> {
        let mut config = self.config.lock().clone();
        if *self.ephemeral.lock() {
            config.storage = Storage::Ephemeral;
        }
        config.validate().map_err(refused)?;
        config.fix_data_dir();
        let mut hosts = self.hosts.lock();
        let taken = hosts.take().ok_or_else(|| refused(TAKEN))?;
        if taken.iter().next().is_none() {
            *hosts = Some(Hosts::default());
        }
        Ok((config, taken))
    }
}

const TAKEN: &str = "a node has taken this configuration's state machine: set another one for the next node";

fn refused(error: impl ToString) -> Problem {
    Problem::new(RAFT_CONFIG, error.to_string())
}

/// Changes a configuration. Any thread may do so at any time.
fn change(config: &Object<raft_node_config>, apply: impl FnOnce(&mut Config)) -> Outcome {
    apply(&mut config.get()?.config.lock());
    Ok(())
}

/// Changes a setting by its name.
fn set(config: &raft_node_config, name: &str, value: &str) -> Result<(), String> {
    match name {
        "ephemeral" => switch(value).map(|ephemeral| *config.ephemeral.lock() = ephemeral),
        _ => Setting::named(name)?.set(&mut config.config.lock(), value),
    }
}

fn milliseconds(given: u32) -> Duration {
    Duration::from_millis(given.into())
}

exported!(
    /// Creates a configuration for the node `node_id` (1 to 64 characters of A-Z a-z 0-9 _ . -), which
    /// listens on `port` for clients and other nodes. Everything else has its default.
    ///
    /// `*config` receives the configuration, or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node_id` is NULL or a NUL-terminated text; `config` is NULL or may be written to.
    fn raft_node_config_new(node_id: Text, port: u16, config: Out<*mut raft_node_config>) -> Outcome {
        config.require(raft_node_config::NAME)?;
        let node_id = NodeId::new(node_id.read(setting("the node's id"))?).map_err(refused)?;
        config.give(raft_node_config {
            config: Mutex::new(Config::new(node_id, port)),
            ephemeral: Mutex::new(false),
            hosts: Mutex::new(Some(Hosts::default())),
        });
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
    /// NUL-terminated texts.
    fn raft_node_config_set(config: Object<raft_node_config>, name: Text, value: Text) -> Outcome {
        let key = Setting::named(name.read(setting("the name"))?).map_err(refused)?.key();
        let value = value.read(setting("the value"))?;
        set(config.get()?, &key, value).map_err(|reason| refused(format!("{key}: {reason}")))
    }

    /// Sets the members of the cluster, including this node, each with the address at which the others reach
    /// it: "node_0=HOST:PORT,node_1=HOST:PORT". The list has to be the same on every node.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `peers` is NULL or a NUL-terminated
    /// text.
    fn raft_node_config_set_peers(config: Object<raft_node_config>, peers: Text) -> Outcome {
        set(config.get()?, "peers", peers.read(setting("the peer list"))?).map_err(refused)
    }

    /// Makes the node join a running cluster, as an alternative to listing the members. `endpoints` are
    /// addresses of members, "HOST:PORT,HOST:PORT"; one that answers is enough. The node asks them until it
    /// is added. This and raft_node_config_set_peers() replace each other: the later call counts.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `endpoints` is NULL or a NUL-terminated
    /// text.
    fn raft_node_config_set_join(config: Object<raft_node_config>, endpoints: Text) -> Outcome {
        set(config.get()?, "join", endpoints.read(setting("the list"))?).map_err(refused)
    }

    /// Sets the address to listen on, in place of 127.0.0.1: an IP address or a name of this machine. An
    /// address that other machines can reach also needs raft_node_config_set_insecure().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `host` is NULL or a NUL-terminated
    /// text.
    fn raft_node_config_set_host(config: Object<raft_node_config>, host: Text) -> Outcome {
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
    /// text.
    fn raft_node_config_set_advertise(config: Object<raft_node_config>, address: Text) -> Outcome {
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
    /// text.
    fn raft_node_config_set_data_dir(config: Object<raft_node_config>, path: Text) -> Outcome {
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
    fn raft_node_config_set_ephemeral(config: Object<raft_node_config>, ephemeral: bool) -> Outcome {
        *config.get()?.ephemeral.lock() = ephemeral;
        Ok(())
    }

    /// Sets the election timeout in milliseconds: how long a node waits without hearing from a leader before
    /// it stands for election. Each wait is drawn at random between `min_ms` and `max_ms`. `min_ms` has to be
    /// at least twice the heartbeat interval, and `max_ms` at most a minute. By default 150 and 300.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_election_timeout_ms(
        config: Object<raft_node_config>,
        min_ms: u32,
        max_ms: u32,
    ) -> Outcome {
        change(&config, |config| {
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
        config: Object<raft_node_config>,
        interval_ms: u32,
    ) -> Outcome {
        change(&config, |config| config.timing.heartbeat_interval = milliseconds(interval_ms))
    }

    /// Lets the node speak TLS, with its own certificate and key and the certificate of the authority that
    /// has signed those of all members, in PEM format. `raft-server certs` makes them.
    ///
    /// `mode` is "required", "optional" (TLS with all who can) or "off".
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; each other argument is NULL or a
    /// NUL-terminated text.
    fn raft_node_config_set_tls(
        config: Object<raft_node_config>,
        mode: Text,
        ca_path: Text,
        cert_path: Text,
        key_path: Text,
    ) -> Outcome {
        let mode = mode.parse("the TLS mode")?;
        let ca = ca_path.path("the path of the authority's certificate")?;
        let cert = cert_path.path("the path of the certificate")?;
        let key = key_path.path("the path of the key")?;
        change(&config, |config| config.tls = Tls { mode, cert, key, ca, ..config.tls })
    }

    /// Sets whether the node refuses clients without a certificate. False by default.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_tls_client_auth(config: Object<raft_node_config>, required: bool) -> Outcome {
        change(&config, |config| config.tls.client_auth = required)
    }

    /// Lets only clients with an access token use the node. The file has the token that may do everything,
    /// and with which others can be made. All nodes of the cluster have the same file.
    ///
    /// `mode` is "required", or "optional" (clients without a token, too).
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; each other argument is NULL or a
    /// NUL-terminated text.
    fn raft_node_config_set_token_file(config: Object<raft_node_config>, mode: Text, path: Text) -> Outcome {
        let mode = mode.parse("the token mode")?;
        let token_file = Some(path.path("the path of the token file")?);
        change(&config, |config| config.access = Access { token_file, mode })
    }

    /// Lets the node listen on an address that other machines can reach, although it does not authenticate
    /// them. Use this only in trusted networks. False by default.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_insecure(config: Object<raft_node_config>, insecure: bool) -> Outcome {
        change(&config, |config| config.insecure = insecure)
    }

    /// Sets the size limit in bytes for values that are written through this node: from 1 to 8 MiB, by
    /// default 1 MiB.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_max_value_bytes(config: Object<raft_node_config>, bytes: usize) -> Outcome {
        change(&config, |config| config.max_value_bytes = bytes)
    }

    /// Sets the longest time, in milliseconds, that a call without a timeout of its own may take: from 1 to
    /// an hour, by default 5000. This also applies to HTTP requests.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_request_timeout_ms(config: Object<raft_node_config>, timeout_ms: u32) -> Outcome {
        change(&config, |config| config.request_timeout = milliseconds(timeout_ms))
    }

    /// Sets the number of threads that serve the node's sockets: from 0 to 256. With 0, the default, the
    /// node's main thread serves them too, which is fastest on few cores.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_node_config_set_io_threads(config: Object<raft_node_config>, threads: u32) -> Outcome {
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
    fn raft_node_config_set_record_mib(config: Object<raft_node_config>, mib: u32) -> Outcome {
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
    fn raft_node_config_set_snapshot_mib(config: Object<raft_node_config>, mib: u32) -> Outcome {
        change(&config, |config| config.snapshot_mib = mib as usize)
    }

    /// Makes the node replicate a state machine of your own beside the key-value store. All nodes of a
    /// cluster need the same one, from its first day on. raft_node_propose() and raft_node_query() use it.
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
        config: Object<raft_node_config>,
        machine: *const raft_state_machine,
    ) -> Outcome {
        // First, because after an error the state machine must not be destroyed.
        let config = config.get()?;
        // SAFETY: guaranteed by the caller.
        let host = Arc::new(unsafe { Host::read(machine) }?);
        let before = config.hosts.lock().get_or_insert_default().founding.replace(host);
        // Without the lock, because `destroy` may use the configuration.
        drop(before);
        Ok(())
    }

    /// Adds a shared object: a further state machine, which raft_node_propose_on() and raft_node_query_on()
    /// reach by its name. A node can have up to 256, with or without raft_node_config_set_state_machine(),
    /// whose rules apply here too. raft_node_start() returns RAFT_CONFIG if two have the same name.
    ///
    /// The callbacks of different state machines run at the same time, each on a thread of its own. So a slow
    /// one delays no other, and none may read the state of another.
    ///
    /// To add one to a running cluster, restart its nodes one by one. The cluster runs the object once all
    /// its members have it, and refuses nodes without it from then on.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `machine` is NULL or points at a struct
    /// of the size that its first field says; the callbacks may be called as raft_state_machine describes.
    fn raft_node_config_add_state_machine(
        config: Object<raft_node_config>,
        machine: *const raft_state_machine,
    ) -> Outcome {
        // First, because after an error the state machine must not be destroyed.
        let config = config.get()?;
        // SAFETY: guaranteed by the caller.
        let host = Arc::new(unsafe { Host::read(machine) }?);
        config.hosts.lock().get_or_insert_default().shared.push(host);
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
