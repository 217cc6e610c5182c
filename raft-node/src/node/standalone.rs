//! Tells everybody who waits for a vote that a standalone node must restart first.
//!
//! A standalone node, whose settings name no other node, promotes no learner. Only that node knows its
//! settings, so a learner asks its leader for the reason.

use std::time::Duration;

use raft_core::types::NodeId;
use serde::Deserialize;

use super::{Node, Reason, sleep};
use crate::api::error::RequestError;
use crate::api::error_class::STARTED_AS_SINGLE;
use crate::client;
use crate::log_targets::VISIBLE_WARNING_SPAN;

/// How often a learner of a sole voter asks it.
const LEARNER_INTERVAL: Duration = Duration::from_secs(1);

/// How often a membership change checks whether it can complete. The leader's refusal comes sooner.
const CHANGE_INTERVAL: Duration = Duration::from_millis(200);

/// The response to `GET /api/why`.
#[derive(Deserialize)]
struct LeaderExplanation {
    reasons: Vec<client::Reason>,
}

impl Node {
    /// Returns an error once it is clear that the learner `id` gets no vote before its leader has restarted.
    pub(super) async fn until_promotion_is_held(&self, id: &NodeId) -> RequestError {
        loop {
            sleep(CHANGE_INTERVAL).await;
            if self.is_learner_of_sole_voter(id)
                && let Some(Reason { detail, advice, .. }) = self.standalone_reason().await
            {
                return RequestError::PromotionHeld { reason: format!("{detail}. {advice}") };
            }
        }
    }

    /// Logs `started_as_single` on a standalone node and on its learners, and keeps it for the learners'
    /// explanations. This is a task of the node.
    pub(super) async fn report_standalone(self) {
        let mut members = self.subscribe_members();
        let mut leadership = self.leadership();
        let mut logged = None;
        loop {
            let is_waiting = *self.shared.join_state.awaits_vote.borrow()
                && self.is_learner_of_sole_voter(&self.config().node_id);
            let has_others = self.config().is_standalone() && self.members().members.len() > 1;
            let found = if is_waiting || has_others { self.standalone_reason().await } else { None };
            *self.shared.join_state.held_promotion.lock() = found.clone().filter(|_| is_waiting);
            if let Some(reason) = found.filter(|reason| logged.as_ref() != Some(reason)) {
                let _span = tracing::trace_span!(VISIBLE_WARNING_SPAN).entered();
                tracing::warn!(code = reason.code, "{}. {}", reason.detail, reason.advice);
                logged = Some(reason);
            }
            let is_running = tokio::select! {
                () = sleep(LEARNER_INTERVAL), if is_waiting => true,
                changed = members.changed() => changed.is_ok(),
                changed = leadership.next() => changed.is_some(),
            };
            if !is_running {
                return;
            }
        }
    }

    fn is_learner_of_sole_voter(&self, id: &NodeId) -> bool {
        let members = self.members().members;
        let (learners, voters): (Vec<_>, Vec<_>) = members.iter().partition(|it| it.role == "learner");
        voters.len() == 1 && learners.iter().any(|learner| learner.node_id == *id)
    }

    /// Returns the reason `started_as_single` of this node if it is standalone, and otherwise of its leader.
    async fn standalone_reason(&self) -> Option<Reason> {
        if self.config().is_standalone() {
            return self.explain().await.reasons.into_iter().find(|reason| reason.code == STARTED_AS_SINGLE);
        }
        let leader = self.leader().leader_id.filter(|leader| *leader != self.config().node_id)?;
        let LeaderExplanation { reasons } = self.ask_leader("/api/why".to_owned()).await?;
        let reason = reasons.into_iter().find(|reason| reason.code == STARTED_AS_SINGLE)?;
        Some(Reason::about(&leader, STARTED_AS_SINGLE, reason.detail, reason.advice))
    }
}
