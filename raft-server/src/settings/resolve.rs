//! Creates a node's configuration from its settings.

use std::time::Duration;

use raft_common::system::setting_names::SettingNames;
use raft_node::config::{Storage, TlsMode, documented_cluster, parse_peers};
use raft_node::core::types::NodeId;
use raft_node::settings::{Kind, SETTINGS, switch};
use raft_node::{Config, NodeBuilder};

use super::layers::{SettingLayers, SettingSource, SettingsError};
use crate::logging::{LogFormat, LogSettings, default_filter, parse_filter, parse_format};

/// The settings of `raft-server <NODE_ID> <PORT>`.
#[derive(Debug)]
pub(crate) struct NodeSettings {
    /// The node's configuration.
    pub(crate) builder: NodeBuilder,
    /// The settings of this process's log.
    pub(crate) log: LogSettings,
    /// The time between the signal to stop and the shutdown.
    pub(crate) drain_delay: Duration,
}

impl SettingLayers {
    /// Parses all settings of a node. The node itself checks whether they fit together.
    ///
    /// # Errors
    /// The first invalid setting.
    pub(crate) fn node(&self, node_id: NodeId, port: u16) -> Result<NodeSettings, SettingsError> {
        let mut builder = NodeBuilder::new(Config::new(node_id, port));
        builder.config_mut().setting_names = &SettingNames::FLAGS;
        for setting in SETTINGS {
            if setting.name == "single" {
                self.check_single(builder.config())?;
            }
            if let Kind::Path(set) = setting.kind {
                if let Some(path) = self.read_path(setting.name)? {
                    set(builder.config_mut(), path);
                }
            } else {
                self.read(setting.name, |text| setting.apply(&mut builder, text))?;
            }
        }
        // `join` has replaced the peers. If both are given, the node must refuse them.
        if let Some(peers) = self.read("peers", parse_peers)? {
            builder.config_mut().peers = peers;
        }
        self.check_join(builder.config())?;
        if let Some(storage) = self.storage()? {
            builder.config_mut().storage = storage;
        }
        self.check_tls(builder.config())?;
        let drain_delay =
            self.read("drain-delay", raft_common::system::setting_text::duration)?.unwrap_or_default();
        Ok(NodeSettings { builder, log: self.log()?, drain_delay })
    }

    /// Refuses `single` beside `peers` or `join` from the file or the environment. The setting itself refuses
    /// the flags.
    fn check_single(&self, config: &Config) -> Result<(), SettingsError> {
        let is_single = self.read("single", switch)?.unwrap_or(false);
        if !is_single || config.peers == documented_cluster() {
            return Ok(());
        }
        let other = if config.join.is_empty() { "peers" } else { "join" };
        self.refuse_unless_flag("single", other)
    }

    /// Refuses `join` beside `peers`, if one is from the file or the environment. The node refuses two flags.
    fn check_join(&self, config: &Config) -> Result<(), SettingsError> {
        if config.join.is_empty() || config.peers.is_empty() {
            return Ok(());
        }
        self.refuse_unless_flag("join", "peers")?;
        self.refuse_unless_flag("peers", "join")
    }

    /// Refuses a setting that contradicts `other`, and names the source of that, which the command line does
    /// not show.
    fn refuse_unless_flag(&self, name: &str, other: &str) -> Result<(), SettingsError> {
        let source = match self.effective_value(other) {
            Some((SettingSource::File, _)) => self.path.display().to_string(),
            Some((SettingSource::Environment, _)) => self.origin(other),
            Some((SettingSource::Flag, _)) | None => return Ok(()),
        };
        let origin = self.origin(name);
        Err(format!("{origin}: contradicts the setting {other} in {source}: give one of them"))
    }

    /// Refuses settings that would have no effect.
    fn check_tls(&self, config: &Config) -> Result<(), SettingsError> {
        let tls = &config.tls;
        let is_tls_explicit = self.effective_value("tls-mode").is_some() || tls.mode != TlsMode::Off;
        // The CA certificate may be given alone: clients use the same variable.
        let needing = [
            ("tls-key", !tls.key.as_os_str().is_empty()),
            ("tls-client-auth", tls.client_auth),
            ("tls-members-by-host", config.tls_members_by_host),
            ("tls-common-name-auth", config.tls_common_name_auth),
        ];
        if let Some((name, _)) = needing.into_iter().find(|(_, is_given)| *is_given && !is_tls_explicit) {
            let origin = self.origin(name);
            return Err(format!("{origin}: has no effect without --tls-cert: the node would not use TLS"));
        }
        Ok(())
    }

    /// Returns where to store the log, or `None` if nothing was given. `ephemeral` and `data-dir` contradict
    /// each other, so the source with the higher priority decides.
    ///
    /// # Errors
    /// When a setting is invalid, or both come from the same source.
    pub(crate) fn storage(&self) -> Result<Option<Storage>, SettingsError> {
        let directory = self.read_path("data-dir")?;
        let ephemeral = self.read("ephemeral", switch)?.unwrap_or(false);
        let layer = |name| self.effective_value(name).map(|(layer, _)| layer);
        match directory {
            Some(_) if ephemeral && layer("ephemeral") == layer("data-dir") => {
                let [ephemeral, data_dir] = ["ephemeral", "data-dir"].map(|name| self.origin(name));
                Err(format!("{ephemeral}: contradicts {data_dir}: give one of them"))
            }
            Some(directory) if !ephemeral || layer("data-dir") > layer("ephemeral") => {
                Ok(Some(Storage::Directory(directory)))
            }
            _ => Ok(ephemeral.then_some(Storage::Ephemeral)),
        }
    }

    fn log(&self) -> Result<LogSettings, SettingsError> {
        Ok(LogSettings {
            filter: self.read("log-level", parse_filter)?.unwrap_or_else(default_filter),
            format: self.read("log-format", parse_format)?.unwrap_or(LogFormat::Text),
        })
    }
}

#[cfg(test)]
mod tests;
