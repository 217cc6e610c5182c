//! Gives fuzzers access to the code that reads settings. Only a feature for fuzzing enables it. It is not
//! part of the public API.

use std::collections::BTreeMap;
use std::ffi::OsString;

use raft_common::system::setting_text::trim_setting;
use raft_node::Config;
use raft_node::core::types::NodeId;

use crate::settings::{NodeSettings, SETTINGS, SettingLayers};

/// The names of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// The flag, without dashes.
    pub flag: &'static str,
    /// The environment variable.
    pub variable: String,
    /// The key in `raft.toml`.
    pub key: String,
}

/// The resulting settings.
#[derive(Debug)]
pub struct Settings {
    /// The node's configuration.
    pub config: Config,
    /// The log's filter and format.
    pub log: String,
}

/// Returns the names of all settings.
#[must_use]
pub fn names() -> Vec<Names> {
    let of = |setting: &crate::settings::Setting| Names {
        flag: setting.name,
        variable: setting.variable(),
        key: setting.key(),
    };
    SETTINGS.iter().map(of).collect()
}

/// Returns the path of the configuration file, if the settings are valid so far.
#[must_use]
pub fn file(
    flags: &BTreeMap<&'static str, String>,
    variables: &BTreeMap<String, OsString>,
) -> Option<String> {
    let layers = SettingLayers::without_file(flags, |name| variables.get(name).cloned()).ok()?;
    Some(layers.path.display().to_string())
}

/// Whether a variable counts as unset.
#[must_use]
pub fn is_blank(text: &str) -> bool {
    trim_setting(text).is_empty()
}

/// Reads the settings of node_0 on port 12000 from flags, environment variables and the text of `raft.toml`.
///
/// # Errors
/// The message that the user gets.
pub fn settings(
    flags: &BTreeMap<&'static str, String>,
    variables: &BTreeMap<String, OsString>,
    file: &str,
) -> Result<Settings, String> {
    let layers = SettingLayers::without_file(flags, |name| variables.get(name).cloned());
    let layers = layers.and_then(|layers| layers.with_file(file))?;
    let node_id = NodeId::new("node_0").map_err(|error| error.to_string())?;
    let NodeSettings { builder, log, .. } = layers.node(node_id, 12000)?;
    let config = builder.config().clone();
    Ok(Settings { config, log: format!("{:?} {}", log.format, log.filter) })
}
