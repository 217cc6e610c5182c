//! `raft-server restore`: creates the first member of a new cluster from a backup.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use raft_node::config::{ConfigError, split_address};
use raft_node::core::types::NodeId;
use raft_node::offline::{Restored, restore};
use raft_node::text::variable;
use serde_json::json;

use crate::client::args::OutputFormat;
use crate::failure::{Failure, print_stderr};
use crate::invocation::{join_advice, security_advice, start_command};
use crate::path_expansion;
use crate::settings::SettingLayers;

/// `raft-server restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
The new cluster has the state of the backup, one member, and a new id.
Restore a backup on one node only. Start the other members on empty directories
with --join: they get the state from the first member. A file snapshot-… from a
node's data directory is a backup too; its name has its log index. You can copy it
while the node runs.

Example:
  raft-server backup > backup
  raft-server restore backup new_0 10.0.0.7:12000 --data-dir new/new_0

Exit codes: 0 success; 2 nothing was changed, and the message says why.")]
pub(crate) struct RestoreArgs {
    /// The backup
    file: PathBuf,
    /// The name of the new cluster's first member
    node_id: NodeId,
    /// The address at which others will reach this member
    #[arg(value_name = "HOST:PORT", value_parser = address)]
    address: String,
    /// The data directory to create; it must not hold a node's data [default: ./raft-data/<NODE_ID>]
    #[arg(long, value_name = "DIR", value_parser = path_expansion::value_parser())]
    data_dir: Option<PathBuf>,
    /// The format of the result [default: text]
    #[arg(long, value_enum, default_value_t, hide_default_value = true)]
    output: OutputFormat,
}

const REVOKED_TOKENS_WARNING: &str = "\
    Access tokens that were revoked since the backup are valid again. If there are any, revoke them now:\n  \
    raft-server client tokens revoke NAME\n";

/// Creates the data directory, and describes it on stdout.
///
/// # Errors
/// When the file or the directory cannot be used.
pub(crate) fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { file, node_id, address, data_dir, output } = args;
    let directory = data_dir.clone().unwrap_or_else(|| PathBuf::from("raft-data").join(node_id.as_str()));
    let Restored { from, cluster_id, at, state_hash } =
        restore(file, node_id, &directory, address).map_err(Failure::usage)?;
    let text = match output {
        OutputFormat::Text => format!(
            "Made {}, the data directory of {node_id} in the new cluster {cluster_id}, with the state of \
             cluster {from} at index {}, hash {state_hash}.\nStart it with: {}\n{}{}{REVOKED_TOKENS_WARNING}",
            directory.display(),
            at.index,
            start_command(node_id, address, &format!("{node_id}={address}"), &directory),
            security_advice([address]),
            join_advice(node_id, address)
        ),
        OutputFormat::Json => {
            let document = json!({
                "node_id": node_id, "data_dir": directory, "cluster_id": cluster_id.to_string(),
                "from_cluster_id": from.to_string(), "index": at.index, "term": at.term,
                "state_hash": state_hash.to_string(),
            });
            format!("{document}\n")
        }
    };
    std::io::stdout().write_all(text.as_bytes())?;
    if data_dir.is_none() {
        warn_of_settings(&directory);
    }
    Ok(())
}

/// Warns if a node that is started here as usual would use another directory.
fn warn_of_settings(made: &Path) {
    let settings = SettingLayers::load(&BTreeMap::new(), variable);
    let configured = settings.and_then(|settings| settings.read_path("data-dir"));
    if let Ok(Some(configured)) = configured
        && configured != made
    {
        print_stderr(&format!(
            "The settings here name another data directory, {}: restore with --data-dir to use that one",
            configured.display()
        ));
    }
}

fn address(text: &str) -> Result<String, ConfigError> {
    split_address(text).map(|_| text.to_owned())
}
