//! `raft-server restore`: creates the first member of a new cluster from a backup.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use raft_common::system::setting_text::variable;
use raft_node::config::{is_unspecified, split_address};
use raft_node::core::parts::Address;
use raft_node::core::types::NodeId;
use raft_node::offline::{Restored, restore, restored_objects};
use serde_json::json;

use crate::client::args::OutputFormat;
use crate::client::stdio::check_backup_source;
use crate::failure::{Failure, print_stderr};
use crate::path_expansion;
use crate::settings::SettingLayers;
use crate::start_advice::{growth_advice, listen_host, security_advice, start_command};

/// `raft-server restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
The new cluster has the state of the backup, one member, and a new id.
Stop all old nodes, and restore the backup on one node only. Then start all nodes
with the usual --peers, the others on empty directories: they get the state from it.

A file snapshot-… from a node's data directory is a backup too; its name has its
log index. You can copy it while the node runs.

Example:
  raft-server backup --output backup
  raft-server restore backup new_0 10.0.0.7:12000 --data-dir new/new_0

Exit codes: 0 success; 2 nothing was changed, and the message says why.")]
pub(crate) struct RestoreArgs {
    /// The backup; - is stdin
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

const OLD_NODES_WARNING: &str =
    "Stop all old nodes first: they would keep accepting writes in the old cluster.";

const REVOKED_TOKENS_WARNING: &str = "\
    Access tokens that were revoked since the backup are valid again. If there are any, revoke them now:\n  \
    raft-server client tokens revoke NAME\n";

/// Creates the data directory, and describes it on stdout.
///
/// # Errors
/// When the file or the directory cannot be used.
pub(crate) fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { file, node_id, address, data_dir, output } = args;
    check_backup_source(file)?;
    let directory = data_dir.clone().unwrap_or_else(|| PathBuf::from("raft-data").join(node_id.as_str()));
    let Restored { from, cluster_id, at, state_hash } =
        restore(file, node_id, &directory, address).map_err(Failure::usage)?;
    let objects = restored_objects(&directory).map_err(Failure::usage)?;
    let start = match objects.is_empty() {
        true => {
            let command = start_command(node_id, address, &format!("{node_id}={address}"), &directory);
            format!("To run {node_id} alone instead: {command}")
        }
        false => program_advice(node_id, address, &directory, &objects),
    };
    let text = match output {
        OutputFormat::Text => format!(
            "Made {}, the data directory of {node_id} in the new cluster {cluster_id}, with the state of \
             cluster {from} at index {}, hash {state_hash}.\n{OLD_NODES_WARNING}\n{}{start}\n{}\
             {REVOKED_TOKENS_WARNING}",
            directory.display(),
            at.index,
            growth_advice(node_id),
            security_advice([address])
        ),
        OutputFormat::Json => {
            let document = json!({
                "node_id": node_id, "data_dir": directory.to_string_lossy(),
                "cluster_id": cluster_id.to_string(), "from_cluster_id": from.to_string(),
                "index": at.index, "term": at.term, "state_hash": state_hash.to_string(),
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

/// Says how to start a node with custom state machines, which `raft-server` lacks.
fn program_advice(node_id: &NodeId, address: &str, directory: &Path, objects: &[Address]) -> String {
    let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let (_, port) = split_address(address).unwrap_or_default();
    let mut arguments = vec![format!(r#""{node_id}", {port}, peers={{"{node_id}": "{address}"}}"#)];
    arguments.extend(listen_host(address).map(|host| format!(r#"host="{host}""#)));
    arguments.push(format!("data_dir={}", json!(directory.to_string_lossy())));
    // Each object appears as a variable that is named after it.
    let variable = |object: &Address| object.name().to_lowercase().replace(['.', '-'], "_");
    let (default_object, shared): (Vec<_>, Vec<_>) = objects.iter().partition(|object| object.is_default());
    arguments.extend(default_object.into_iter().map(|object| format!("state_machine={}", variable(object))));
    if !shared.is_empty() {
        let entry = |object: &Address| format!(r#""{}": {}"#, object.name(), variable(object));
        arguments
            .push(format!("shared={{{}}}", shared.into_iter().map(entry).collect::<Vec<_>>().join(", ")));
    }
    let names: Vec<&str> = objects.iter().map(Address::name).collect();
    format!(
        "It has custom state machines ({}), so start your own program, not raft-server. To run {node_id} \
         alone instead, in Python:\n  RaftNode({}).start()",
        names.join(", "),
        arguments.join(", ")
    )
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

fn address(text: &str) -> Result<String, String> {
    let (host, _) = split_address(text).map_err(|error| error.to_string())?;
    if is_unspecified(host) {
        return Err(format!("other members cannot connect to {host}: give this host's name or IP address"));
    }
    Ok(text.to_owned())
}
