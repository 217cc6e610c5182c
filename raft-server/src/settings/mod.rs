//! Reads the settings of [`raft_node::settings`] from flags, environment variables and `raft.toml`.

pub(crate) mod etcd_flags;
mod file;
mod flags;
mod layers;
mod resolve;
mod unknown_variables;

pub(crate) use etcd_flags::{etcd_flag, etcd_variables};
pub(crate) use flags::{ClusterFlags, NodeFlags};
pub(crate) use layers::SettingLayers;
pub(crate) use raft_node::settings::{CONFIG, SETTINGS, Setting};
pub(crate) use resolve::NodeSettings;
pub(crate) use unknown_variables::{is_kubernetes_variable, unknown_variables};
