//! All settings of a node. Each kind of node adds its `start` method beside its own definition.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use raft_client::{Failure, FailureCode};

use super::config::Config;
use super::{ServerOptions, Setting};

/// Configures and starts a node.
///
/// | the node runs | with tokio | without an async runtime |
/// | --- | --- | --- |
/// | an [`App`](crate::App) | [`Self::start_replicated`] | [`Self::start_blocking_replicated`] |
/// | only the store, or other state machines | [`Self::start`] | [`Self::start_blocking`] |
///
/// ```no_run
/// use raft_node::machine::Machine;
/// use raft_node::{Config, NodeBuilder};
///
/// # fn main() -> Result<(), raft_node::Failure> {
/// let node = NodeBuilder::new(Config::new("node_0".parse()?, 12000))
///     .set("metrics_address", "127.0.0.1:9100")?
///     .start(Machine::store())?;
/// # Ok(())
/// # }
/// ```
///
/// Each start takes state machines in their initial state, so a builder can restart its node.
#[derive(Clone, Debug)]
pub struct NodeBuilder {
    pub(crate) config: Config,
    pub(crate) options: ServerOptions,
    /// See [`NodeBuilder::directory_in_use_marker`].
    pub(crate) is_directory_in_use: Arc<AtomicBool>,
}

impl NodeBuilder {
    /// Creates a builder. The settings that `config` lacks have their defaults.
    #[must_use]
    pub fn new(config: Config) -> NodeBuilder {
        NodeBuilder { config, options: ServerOptions::default(), is_directory_in_use: Arc::default() }
    }

    /// Returns a new flag, which a start sets if it fails because another node has locked the data directory.
    /// The released errors have no variant or field for that cause.
    #[doc(hidden)]
    pub fn directory_in_use_marker(&mut self) -> Arc<AtomicBool> {
        self.is_directory_in_use = Arc::default();
        Arc::clone(&self.is_directory_in_use)
    }

    /// Changes any setting. `name` is its key in `raft.toml`, and `value` is written as for its flag. Set
    /// `single` after `host` and `advertise`, which it reads.
    ///
    /// # Errors
    /// `Config` if there is no such setting or the value cannot be parsed. Bounds are checked at the start.
    pub fn set(&mut self, name: &str, value: &str) -> Result<&mut NodeBuilder, Failure> {
        let invalid = |message: String| Failure::new(FailureCode::Config, message);
        let setting = Setting::named(name).map_err(invalid)?;
        setting.apply(self, value).map_err(|reason| invalid(format!("{name}: {reason}")))?;
        Ok(self)
    }

    /// Returns the settings that are fields of [`Config`].
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// As [`NodeBuilder::config`], to change them.
    pub fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    /// Returns all other settings.
    #[must_use]
    pub fn options(&self) -> &ServerOptions {
        &self.options
    }

    /// As [`NodeBuilder::options`], to change them.
    pub fn options_mut(&mut self) -> &mut ServerOptions {
        &mut self.options
    }
}

impl From<Config> for NodeBuilder {
    fn from(config: Config) -> NodeBuilder {
        NodeBuilder::new(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_changes_the_config_and_the_options_or_neither() {
        let mut builder = NodeBuilder::new(Config::new("node_0".parse().unwrap(), 12000));
        for name in ["heartbeat_interval", "metrics_address", "log_level", "unknown"] {
            let failure = builder.set(name, "soon").unwrap_err();
            assert!(failure.code == FailureCode::Config && failure.message.contains(name), "{failure}");
        }
        assert_eq!(builder.options, ServerOptions::default());
        builder.set("heartbeat_interval", "20").unwrap();
        assert_eq!(builder.config.timing.heartbeat_interval.as_millis(), 20);
        assert!(builder.options.fixed_timing);
    }
}
