//! The connections between servers, and network partitions. As between real nodes, each direction has its own
//! connection.

use std::time::Duration;

use bytes::Bytes;
use raft_core::message::Message;
use raft_core::types::{Incarnation, Level, Time};

/// An encoded message, with what the receiver knows about the sender from the connection.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) incarnation: Incarnation,
    pub(crate) message: Bytes,
    /// Whether the sender knew the receiver's release. After a connection opens, the replica learns the
    /// release a moment later.
    pub(crate) release_known: bool,
}

impl Packet {
    pub(crate) fn read(&self) -> Message {
        postcard::from_bytes(&self.message).expect("a message that can be read")
    }
}

/// The connection from one server to another.
#[derive(Clone, Debug, Default)]
pub(crate) struct Link {
    /// Whether the sender considers the connection open.
    pub(crate) is_open: bool,
    /// Whether the connection has ended. The sender may not know it yet.
    pub(crate) is_dead: bool,
    /// The number of the connection, from 1.
    pub(crate) stream: u64,
    /// The process that it leads to, and the highest cluster version that this process understands.
    pub(crate) leads_to: (u64, Level),
    /// How many partitions currently block this direction.
    pub(crate) cuts: u32,
    /// When the last message sent so far arrives.
    pub(crate) last_arrival: Time,
}

#[derive(Debug)]
pub(crate) struct Network {
    servers: usize,
    links: Vec<Link>,
    /// The partitions by their numbers. `None` once one is healed permanently.
    cuts: Vec<Option<Partition>>,
    /// For each server, the extra latency of its messages, in both directions.
    delays: Vec<Duration>,
}

#[derive(Clone, Debug)]
pub(crate) struct Partition {
    directions: Vec<(usize, usize)>,
    pub(crate) is_on: bool,
    pub(crate) returns: u64,
    pub(crate) period: u64,
}

/// Both directions of all links between two groups of servers.
pub(super) fn directions_between(some: &[usize], others: &[usize]) -> Vec<(usize, usize)> {
    some.iter().flat_map(|a| others.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect()
}

impl Network {
    pub(crate) fn new(servers: usize) -> Network {
        let links = vec![Link::default(); servers * servers];
        Network { servers, links, cuts: Vec::new(), delays: vec![Duration::ZERO; servers] }
    }

    pub(crate) fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.servers + to]
    }

    /// Whether a server has a working connection to another one.
    pub(crate) fn is_open(&self, from: usize, to: usize) -> bool {
        let link = &self.links[from * self.servers + to];
        link.is_open && !link.is_dead
    }

    /// Whether a server's connection has ended without its knowledge.
    pub(crate) fn is_half_open(&self, from: usize, to: usize) -> bool {
        let link = &self.links[from * self.servers + to];
        link.is_open && link.is_dead
    }

    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.links[from * self.servers + to].cuts > 0
    }

    /// Whether no partition separates two servers, in either direction.
    pub(crate) fn is_whole(&self, a: usize, b: usize) -> bool {
        !self.is_cut(a, b) && !self.is_cut(b, a)
    }

    /// Makes all messages from and to a server take this much longer.
    pub(crate) fn delay(&mut self, at: usize, by: Duration) {
        self.delays[at] = by;
    }

    pub(crate) fn is_slow(&self, at: usize) -> bool {
        !self.delays[at].is_zero()
    }

    pub(crate) fn delay_between(&self, from: usize, to: usize) -> Duration {
        self.delays[from].max(self.delays[to])
    }

    /// Blocks these directions until [`Network::switch`] is called. Returns the number of the partition.
    pub(crate) fn cut(&mut self, directions: Vec<(usize, usize)>, returns: u64, period: u64) -> u64 {
        self.cuts.push(Some(Partition { directions, is_on: false, returns, period }));
        let number = self.cuts.len() as u64 - 1;
        self.switch(number);
        number
    }

    /// Heals a partition, or starts it again.
    pub(crate) fn switch(&mut self, number: u64) -> Option<Partition> {
        let cut = self.cuts[usize::try_from(number).expect("fits")].as_mut()?;
        cut.is_on = !cut.is_on;
        if cut.is_on {
            cut.returns = cut.returns.saturating_sub(1);
        }
        let cut = cut.clone();
        for &(from, to) in &cut.directions {
            let link = &mut self.links[from * self.servers + to];
            link.cuts = if cut.is_on { link.cuts + 1 } else { link.cuts - 1 };
        }
        Some(cut)
    }

    /// Heals all partitions permanently.
    pub(crate) fn heal(&mut self) {
        self.links.iter_mut().for_each(|link| link.cuts = 0);
        self.cuts.fill(None);
    }
}
