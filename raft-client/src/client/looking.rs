//! Learns the members and their leader. A client with one endpoint does not: that may be a load balancer.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::ask::Ask;
use super::call::Arrival;
use super::journey::Journey;
use super::{Client, Status, wire};

/// How often the client looks for the leader, so that nodes need not forward its requests.
const LOOK_FOR_LEADER: Duration = Duration::from_secs(2);
/// How long a call waits for the members at most.
const FIRST_LOOK: Duration = Duration::from_millis(500);

impl Client {
    /// Learns the members before the first write or watch returns. The program may rely on a lease or a watch
    /// from then on, and the given endpoints may be gone before its next call.
    pub(super) async fn know_members(&self, deadline: Instant) {
        if self.shared.first_look.initialized() {
            return;
        }
        let look = || async {
            if self.learns() {
                // If this fails, the client looks again in the background.
                let end = deadline.min(Instant::now() + FIRST_LOOK);
                if timeout_at(end, self.look()).await.is_ok() {
                    *self.shared.look_at.lock() = Instant::now() + LOOK_FOR_LEADER;
                }
            }
        };
        // Another call may be looking, and may have more time.
        let _ = Box::pin(timeout_at(deadline, self.shared.first_look.get_or_init(look))).await;
    }

    /// Looks for the leader from time to time, in the background.
    pub(super) fn look_for_leader(&self) {
        if !self.learns() {
            return;
        }
        let now = Instant::now();
        {
            let mut look_at = self.shared.look_at.lock();
            if now < *look_at {
                return;
            }
            *look_at = now + LOOK_FOR_LEADER;
        }
        let client = self.clone();
        tokio::spawn(async move { client.look().await });
    }

    fn learns(&self) -> bool {
        self.shared.endpoints.given.len() > 1
    }

    /// Asks a node for the members. If the leader is a known endpoint, the client asks it first from now on.
    async fn look(&self) {
        let endpoints = &self.shared.endpoints;
        let journey = Journey::new(endpoints, LOOK_FOR_LEADER);
        let arrival = endpoints.call(&Ask::report("/api/status"), &journey).await;
        let Ok(Arrival::Answer(answer)) = arrival else { return };
        let Ok(status) = wire::report::<Status>(&answer) else { return };
        if status.leader_id.is_some() && !status.members.is_empty() {
            endpoints.learn(status.members.iter().map(|member| member.address.as_str()));
        }
        if let Some(position) = status.leader_address.and_then(|address| endpoints.position(&address)) {
            endpoints.prefer(position);
        }
    }
}
