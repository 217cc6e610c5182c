//! `client members`: changes the cluster's members.

use std::time::Duration;

use raft_node::client::{Changed, Client, ClientError, Member, NewMember};
use tokio::time::sleep;

use super::args::{MembersCommand, OutputFormat};
use super::format;
use crate::failure::{Failure, print_stderr};
use crate::start_advice;

/// How long a change may take before the command prints what it waits for.
const PROGRESS_DELAY: Duration = Duration::from_millis(500);
/// How long to look for the reason why a change has timed out.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that joins the cluster as a voter.
struct JoiningNode {
    node_id: String,
    address: String,
    /// The voter whose place it takes.
    replaces: Option<String>,
}

impl JoiningNode {
    /// Returns the node for which the command waits. A learner is added at once.
    fn of(change: &MembersCommand) -> Option<JoiningNode> {
        let (node, address, old) = match change {
            MembersCommand::Add { learner: false, node, address, .. } => (node, address, None),
            MembersCommand::Replace { old, new, address } => (new, address, Some(old)),
            _ => return None,
        };
        Some(JoiningNode { node_id: node.clone(), address: address.clone(), replaces: old.cloned() })
    }

    /// Returns the addresses of the members that can add the node. The one that it replaces may be dead.
    fn join_endpoints(&self, mut members: Vec<Member>) -> String {
        members.retain(|member| member.node_id != self.node_id);
        if members.len() > 1 {
            members.retain(|member| Some(&member.node_id) != self.replaces.as_ref());
        }
        members.into_iter().map(|member| member.address).collect::<Vec<_>>().join(",")
    }

    /// Prints on stderr what the command waits for.
    async fn report_waiting(&self, client: &Client) -> ! {
        sleep(PROGRESS_DELAY).await;
        let JoiningNode { node_id, address, .. } = self;
        let members = client.members().await.unwrap_or_default().members;
        let is_other = |member: &&Member| {
            member.address == *address
                && ![Some(node_id), self.replaces.as_ref()].contains(&Some(&member.node_id))
        };
        if let Some(other) = members.iter().find(is_other) {
            print_stderr(&format!(
                "{address} is also the address of {}: {node_id} needs another one",
                other.node_id
            ));
        }
        let join_endpoints = self.join_endpoints(members);
        if !join_endpoints.is_empty() {
            let command = start_advice::join_command(node_id, address, &join_endpoints);
            let advice = start_advice::security_advice([address]);
            let text = format!(
                "Waiting until {node_id} runs and has caught up. If it does not run yet, start it:\n  \
                 {command}\n{advice}"
            );
            print_stderr(text.trim_end());
        }
        std::future::pending().await
    }
}

/// Explains the timeout of a promotion that is still in progress.
async fn explain_timeout(client: &Client, node_id: &str) -> Option<Failure> {
    let members = client.with_timeout(DIAGNOSIS_TIMEOUT).members().await.ok()?.members;
    members.iter().find(|member| member.node_id == *node_id && member.role == "learner")?;
    let text = format!(
        "{node_id} is a learner and votes once it has started and caught up; the change continues, and the \
         same command waits for it again"
    );
    Some(Failure::unavailable(text))
}

/// Executes a change, and returns the result for stdout.
///
/// # Errors
/// When the leader refuses the change, or it times out.
pub(super) async fn change(
    client: &Client,
    change: MembersCommand,
    output: OutputFormat,
) -> Result<Vec<u8>, Failure> {
    let joining = JoiningNode::of(&change);
    let to_vote = match &change {
        MembersCommand::Promote { node } => Some(node.clone()),
        _ => joining.as_ref().map(|joining| joining.node_id.clone()),
    };
    let applied = match &joining {
        None => apply(client, change).await,
        Some(joining) => tokio::select! {
            applied = apply(client, change) => applied,
            never = joining.report_waiting(client) => match never {},
        },
    };
    match (applied, to_vote) {
        (Ok(changed), _) => Ok(format::changed(changed, output)),
        (Err(error @ ClientError::Timeout { maybe_happened: true, .. }), Some(node_id)) => {
            Err(explain_timeout(client, &node_id).await.unwrap_or_else(|| error.into()))
        }
        (Err(error), _) => Err(error.into()),
    }
}

async fn apply(client: &Client, change: MembersCommand) -> Result<Changed, ClientError> {
    match change {
        MembersCommand::Add { node: node_id, address, learner, priority } => {
            client.add_member(&NewMember { node_id, address, learner, priority, replaces: None }).await
        }
        MembersCommand::Remove { node, force } => client.remove_member(&node, force).await,
        MembersCommand::Promote { node } => client.promote_member(&node).await,
        MembersCommand::Replace { old, new: node_id, address } => {
            let member = NewMember { node_id, address, replaces: Some(old), ..NewMember::default() };
            client.add_member(&member).await
        }
        MembersCommand::Priority { node, priority } => client.set_priority(&node, priority).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_joins_through_the_remaining_members() {
        let member =
            |id: &str| Member { node_id: id.into(), address: format!("{id}:1"), ..Member::default() };
        let join_endpoints = |old: &str, members: &[&str]| {
            let replaces = Some(old.to_owned());
            let new = JoiningNode { node_id: "new".into(), address: "new:1".into(), replaces };
            new.join_endpoints(members.iter().map(|id| member(id)).collect())
        };
        assert_eq!(join_endpoints("a", &["a", "b", "c", "new"]), "b:1,c:1");
        assert_eq!(join_endpoints("a", &["a", "new"]), "a:1", "the only one must run");
    }
}
