//! Authenticates a member whose certificate names only hosts.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use raft_common::network::tls::Caller;
use raft_core::types::NodeId;

use super::{Node, join};

/// How long other members may take to list the members. The caller's connection times out after a second.
const QUERY_TIMEOUT: Duration = Duration::from_millis(700);

impl Node {
    /// Checks that the caller's certificate covers the host of the member `from`.
    ///
    /// A node that joins or lags may not know that member. It then asks the members that it knows, which
    /// prove their own hosts. What the caller says about its address never counts.
    ///
    /// # Errors
    /// Why the caller may not act as that member.
    pub(crate) async fn check_member_host(&self, caller: &Caller, from: &NodeId) -> Result<(), String> {
        let known = self.members().members;
        let recorded =
            known.iter().find(|member| member.node_id == *from).map(|member| member.address.clone());
        if recorded.as_ref().is_some_and(|address| caller.is_member_at(address)) {
            return Ok(());
        }
        let config = self.config();
        let others = known.into_iter().filter(|member| member.node_id != config.node_id);
        let addresses = others.map(|member| member.address).chain(join::other_addresses(config));
        let confirms = |address| async {
            let listed = join::client(self, vec![address], QUERY_TIMEOUT).ok()?.members().await.ok()?.members;
            let member = listed.into_iter().find(|member| member.node_id == from.as_str())?;
            caller.is_member_at(&member.address).then_some(())
        };
        let mut responses: FuturesUnordered<_> = addresses.map(confirms).collect();
        while let Some(response) = responses.next().await {
            if response.is_some() {
                return Ok(());
            }
        }
        let own = &config.node_id;
        let join = config.setting_names.join;
        Err(match recorded {
            Some(address) => format!(
                "the caller's certificate does not cover the host of {from}, at {address}: add that host to \
                 its alternative names"
            ),
            None => format!(
                "{from} is not a member of the cluster of {own}. If {from} was removed, or {own} was \
                 restored or recovered without it, stop {from}, move its data directory away, and start it \
                 with {join}"
            ),
        })
    }
}
