//! The connections that this node opens, one to each peer.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft_common::network::tls::Connector;
use raft_core::consensus::PeerRoute;
use raft_core::types::{Incarnation, NodeId};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::Routes;
use super::dial::{LocalIdentity, PeerDialer};
use super::link_state::LinkStates;
use super::outage_log::OutageLog;
use super::outgoing::OutgoingQueues;
use crate::node::access::NodeTokens;
use crate::node::inbox::Input;
use crate::settings::config::Config;

/// The maximum number of connections to former peers. Any server can claim to be one.
const MAX_FORMER_PEERS: usize = 16;

/// Manages the connections to all peers.
#[derive(Debug)]
pub(crate) struct PeerConnections {
    caller: LocalIdentity,
    connector: Connector,
    incarnation: watch::Sender<Incarnation>,
    states: LinkStates,
    inbox: mpsc::Sender<Input>,
    peers: BTreeMap<NodeId, Peer>,
    wanted: Routes,
}

#[derive(Debug)]
struct Peer {
    /// The dialer ends when this sender is dropped.
    route: watch::Sender<PeerRoute>,
    /// When the connection to a former peer ends; `None` for a current peer.
    ends: Option<Instant>,
}

impl Peer {
    fn is_at(&self, route: &PeerRoute) {
        self.route.send_if_modified(|known| std::mem::replace(known, route.clone()) != *route);
    }
}

impl PeerConnections {
    /// Creates the connections of a node with this incarnation and process number.
    pub(crate) fn new(
        config: &Config,
        connector: Connector,
        node_tokens: Option<Arc<NodeTokens>>,
        incarnation: Incarnation,
        process: u64,
        states: LinkStates,
        inbox: mpsc::Sender<Input>,
    ) -> PeerConnections {
        let (sender, incarnation) = watch::channel(incarnation);
        let id = config.node_id.clone();
        let address = config.advertised();
        let setting_names = config.setting_names;
        let caller = LocalIdentity { id, incarnation, process, address, node_tokens, setting_names };
        PeerConnections {
            caller,
            connector,
            incarnation: sender,
            states,
            inbox,
            peers: BTreeMap::new(),
            wanted: Routes::new(),
        }
    }

    /// Sets the node's new incarnation, and connects to all peers again.
    pub(crate) fn renew(&self, incarnation: Incarnation) {
        self.incarnation.send_replace(incarnation);
    }

    /// Connects to the peers that are wanted, and ends the other connections after a while. Must be called
    /// within the tokio runtime.
    pub(crate) fn follow(&mut self, wanted: Routes, outgoing: &mut OutgoingQueues) {
        if wanted == self.wanted {
            return;
        }
        for (id, route) in &wanted {
            match self.peers.get_mut(id) {
                Some(peer) => {
                    peer.ends = None;
                    peer.is_at(route);
                }
                None => self.dial(id, route.clone(), outgoing),
            }
        }
        for (_, peer) in self.peers.iter_mut().filter(|(id, _)| !wanted.contains_key(*id)) {
            peer.ends.get_or_insert_with(|| Instant::now() + PeerRoute::LINGER);
        }
        self.wanted = wanted;
    }

    /// Connects for a while to a server that is no longer a member, to tell it so.
    pub(crate) fn notify_removed_peer(&mut self, id: &NodeId, address: &str, outgoing: &mut OutgoingQueues) {
        if address.is_empty() || self.wanted.contains_key(id) || *id == self.caller.id {
            return;
        }
        let route = PeerRoute::to_former_member(address);
        let is_room = self.peers.len() < self.wanted.len() + MAX_FORMER_PEERS;
        match self.peers.get(id) {
            Some(peer) => peer.is_at(&route),
            None if is_room => self.dial(id, route, outgoing),
            None => return,
        }
        self.peers.get_mut(id).expect("just seen to").ends = Some(Instant::now() + PeerRoute::LINGER);
    }

    fn dial(&mut self, id: &NodeId, route: PeerRoute, outgoing: &mut OutgoingQueues) {
        let (sender, receiver) = watch::channel(route);
        let dialer = PeerDialer {
            caller: self.caller.clone(),
            connector: self.connector.clone(),
            peer: id.clone(),
            route: receiver,
            states: self.states.clone(),
            inbox: self.inbox.clone(),
            token: 0,
            outage: OutageLog::default(),
        };
        tokio::spawn(dialer.run(outgoing.add(id.clone())));
        self.peers.insert(id.clone(), Peer { route: sender, ends: None });
    }

    /// Ends the connections to former peers whose time is over. Must be called regularly.
    pub(crate) fn close_expired(&mut self, outgoing: &mut OutgoingQueues) {
        if self.peers.values().all(|peer| peer.ends.is_none()) {
            return;
        }
        let now = Instant::now();
        for (id, _peer) in self.peers.extract_if(.., |_, peer| peer.ends.is_some_and(|ends| ends <= now)) {
            outgoing.remove(&id);
            self.states.forget(&id);
        }
    }
}
