//! All settings of a node. Each kind of node adds its `start` method beside its own definition.

use raft_client::{Failure, FailureCode};

use super::Setting;
use super::config::Config;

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
}

impl NodeBuilder {
    /// Creates a builder.
    #[must_use]
    pub fn new(config: Config) -> NodeBuilder {
        NodeBuilder { config }
    }

    /// Changes any setting. `name` is its key in `raft.toml`, and `value` is written as for its flag. Set
    /// `single` after `host` and `advertise`, which it reads.
    ///
    /// # Errors
    /// `Config` if there is no such setting or the value cannot be parsed. Bounds are checked at the start.
    pub fn set(&mut self, name: &str, value: &str) -> Result<&mut NodeBuilder, Failure> {
        let invalid = |message: String| Failure::new(FailureCode::Config, message);
        let setting = Setting::named(name).map_err(invalid)?;
        setting.set(&mut self.config, value).map_err(|reason| invalid(format!("{name}: {reason}")))?;
        Ok(self)
    }

    /// Returns the settings.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// As [`NodeBuilder::config`], to change them.
    pub fn config_mut(&mut self) -> &mut Config {
        &mut self.config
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
    fn a_timing_setting_fixes_the_timing_unless_it_is_invalid() {
        let mut builder = NodeBuilder::new(Config::new("node_0".parse().unwrap(), 12000));
        for name in ["heartbeat_interval", "metrics_address", "log_level", "unknown"] {
            let failure = builder.set(name, "soon").unwrap_err();
            assert!(failure.code == FailureCode::Config && failure.message.contains(name), "{failure}");
        }
        assert!(!builder.config.fixed_timing);
        builder.set("heartbeat_interval", "20").unwrap();
        assert_eq!(builder.config.timing.heartbeat_interval.as_millis(), 20);
        assert!(builder.config.fixed_timing);
    }
}
