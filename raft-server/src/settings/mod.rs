//! Reads the settings of [`raft_node::settings`] from flags, environment variables and `raft.toml`.

mod etcd_equivalents;
mod file;
mod flags;
mod layers;
mod resolve;
mod unknown_variables;

pub(crate) use etcd_equivalents::{etcd_flag, etcd_variables};
pub(crate) use flags::{ClusterFlags, NodeFlags};
pub(crate) use layers::SettingLayers;
pub(crate) use raft_node::settings::{CONFIG, SETTINGS, Setting};
pub(crate) use resolve::NodeSettings;
pub(crate) use unknown_variables::unknown_variables;
