//! Explains a node that its peers cannot reach. Each member sends only on connections that it has opened, so
//! such a node hears nothing, even if it reaches all the others.

use raft_common::system::setting_names::SettingNames;
use raft_core::types::NodeId;

use super::{NodeView, Reason, others};
use crate::api::explanation::Detail;
use crate::node::listen_address::REMOTE_CONNECT_TIME;

pub(in crate::node) const UNREACHABLE_BY_PEERS: &str = "unreachable_by_peers";

pub(super) fn unreachable(view: NodeView<'_>) -> Option<Reason> {
    let consensus = view.replica.consensus();
    // One connection disproves every cause. For example, a proxy may forward to the loopback address.
    if view.states.was_reached() || consensus.leader().is_some() || consensus.removed().is_some() {
        return None;
    }
    let (detail, advice) = loopback_only(view).or_else(|| never_dialed(view))?;
    Some(Reason::about(&view.config.node_id, UNREACHABLE_BY_PEERS, detail, advice))
}

fn loopback_only(NodeView { config, replica, states, .. }: NodeView<'_>) -> Option<(Detail, String)> {
    let needs_peers = !config.join.is_empty() || others(replica.consensus()).next().is_some();
    (needs_peers && states.is_loopback_only()).then(|| {
        let detail = Detail::this_node(format!(
            "listens only on loopback, because its host setting is {}, so the other members cannot reach it \
             at {}",
            config.host,
            config.advertised()
        ));
        let SettingNames { host, advertise, .. } = config.setting_names;
        let advice = format!(
            "Set {host} to this host's IP address or to 0.0.0.0, and enable TLS. If a proxy forwards to this \
             node, give the proxy's address with {advertise}."
        );
        (detail, advice)
    })
}

fn never_dialed(NodeView { config, replica, states, .. }: NodeView<'_>) -> Option<(Detail, String)> {
    let had_time =
        |peer: &&NodeId| states.of(peer).opened.is_some_and(|at| at.elapsed() > REMOTE_CONNECT_TIME);
    let running: Vec<&str> = others(replica.consensus()).filter(had_time).map(NodeId::as_str).collect();
    (!running.is_empty()).then(|| {
        let detail = Detail::this_node(format!(
            "reaches {}, but no member has connected to it at {}",
            running.join(", "),
            config.advertised()
        ));
        let host = config.setting_names.host;
        let advice = format!(
            "Check that no firewall blocks that address, that {host} includes it, and that the other members \
             have the same address for this node. Their logs have the error."
        );
        (detail, advice)
    })
}
