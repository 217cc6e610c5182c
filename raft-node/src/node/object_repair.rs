//! Makes the replicas of an object take this node's state, at an operator's request.

use std::time::{Duration, Instant};

use raft_core::replica::ObjectRepair;
use raft_core::types::NodeId;

use super::inbox::ReportRequest;
use super::{Node, sleep};
use crate::api::error::RequestError;

const DEFAULT_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Node {
    /// Becomes the leader, and returns once the replicas of all connected members equal its own.
    pub(crate) async fn repair_object(
        &self,
        name: &str,
        timeout: Option<Duration>,
    ) -> Result<ObjectRepair, RequestError> {
        let failed = |reason: String| RequestError::Invalid(format!("cannot repair {name}: {reason}"));
        self.object(Some(name))?;
        self.check_stays_leader().map_err(failed)?;
        let deadline = Instant::now() + timeout.unwrap_or(DEFAULT_TIMEOUT);
        self.transfer(Some(self.config().node_id.clone()), timeout).await?;
        let mut repair = Box::new(ObjectRepair::new(name));
        loop {
            let polled = self.request_report(|respond| ReportRequest::Repair { repair, respond }).await;
            let is_done;
            (repair, is_done) = polled.ok_or(RequestError::TaskUnknown)?.map_err(failed)?;
            if is_done {
                return Ok(*repair);
            }
            if Instant::now() >= deadline {
                let missing: Vec<&str> = repair.unchecked.iter().map(NodeId::as_str).collect();
                return Err(failed(format!(
                    "the time ran out before the replicas of [{}] were compared. Those that have begun to \
                     heal continue. See `client why`, and retry with a longer timeout. For a state on disk \
                     in Rust or C, first check that each of those nodes runs code that computes its digest",
                    missing.join(", ")
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// A voter with a higher priority would take over during the repair.
    fn check_stays_leader(&self) -> Result<(), String> {
        let own = &self.config().node_id;
        let members = self.members().members;
        let voters = || members.iter().filter(|member| member.role != "learner");
        let highest = voters().map(|voter| voter.priority).max().unwrap_or_default();
        if voters().any(|voter| voter.node_id == *own && voter.priority < highest) {
            return Err(format!("{own} has to lead, so first run `client members priority {own} {highest}`"));
        }
        Ok(())
    }
}
