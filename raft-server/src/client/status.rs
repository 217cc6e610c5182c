//! The commands that report the verdict on the cluster: `status`, `why` and `safe-to-stop`.

use raft_node::FailureCode;
use raft_node::client::{Client, ClientError, ClusterStatus};
use serde_json::json;

use super::args::OutputFormat;
use super::format;
use super::stdio::print;
use crate::failure::{EXIT_FAILURE, EXIT_UNAVAILABLE, Failure};

/// Prints the status of every node.
///
/// # Errors
/// When the cluster has no quorum, or the endpoints belong to several clusters.
pub(super) async fn status(client: &Client, output: OutputFormat) -> Result<(), Failure> {
    let cluster = client.cluster_status().await;
    let single = client.check_single_cluster(&cluster).await;
    let printed = print(&format::status(&cluster, single.is_ok(), output));
    single?;
    match first_error(&cluster) {
        Some(error @ ClientError::Problem { .. }) => {
            Err(Failure::of_call(EXIT_UNAVAILABLE, &error.clone().into()))
        }
        Some(_) => {
            Err(Failure::unavailable("no endpoint could be reached")
                .caused_by(FailureCode::Unreachable, None))
        }
        None if cluster.verdict().has_quorum => printed,
        None => Err(Failure::unavailable("there is no quorum: see raft-server client why")),
    }
}

/// Prints what is wrong.
///
/// # Errors
/// When no node responds.
pub(super) async fn why(client: &Client, output: OutputFormat) -> Result<(), Failure> {
    let (explanation, verdict) = client.diagnose().await?;
    print(&format::why(&explanation, &verdict, output))
}

/// Prints whether the cluster keeps its quorum without these members.
///
/// # Errors
/// When it may not, a name is unknown, or no leader responds.
pub(super) async fn safe_to_stop(
    client: &Client,
    nodes: &[String],
    output: OutputFormat,
) -> Result<(), Failure> {
    let cluster = client.cluster_status().await;
    // The names may be meant for a cluster that has lost its leader.
    cluster.check_single_id()?;
    client.check_single_cluster(&cluster).await?;
    if let Some(error) = first_error(&cluster) {
        return Err(error.clone().into());
    }
    let observations = cluster.observations();
    let Some(leader) = observations.leader() else {
        let message = "no leader responded: give all members in --endpoints, and see raft-server client why";
        return Err(Failure::unavailable(message));
    };
    let members: Vec<&str> = leader.members.iter().map(|member| member.node_id.as_str()).collect();
    if let Some(unknown) = nodes.iter().find(|node| !members.contains(&node.as_str())) {
        return Err(Failure::usage(format!(
            "{unknown:?} is not a member: give one of {}",
            members.join(", ")
        )));
    }
    let reason = observations.check_stop(nodes).err();
    let text = match &reason {
        None => format!("It is safe to stop {}.", nodes.join(", ")),
        Some(reason) => format!("It is not safe to stop {}: {reason}.", nodes.join(", ")),
    };
    let json = json!({ "safe": reason.is_none(), "reason": reason, "verdict": observations.verdict() });
    let printed = print(&format::either(output, text, json));
    // A closed stdout must not turn the exit code into 0.
    if reason.is_some() { Err(Failure::silent(EXIT_FAILURE)) } else { printed }
}

/// Returns the error of the first endpoint, if all have failed.
fn first_error(cluster: &ClusterStatus) -> Option<&ClientError> {
    let all_failed = cluster.endpoints.iter().all(|view| view.status.is_err());
    cluster.endpoints.first()?.status.as_ref().err().filter(|_| all_failed)
}
