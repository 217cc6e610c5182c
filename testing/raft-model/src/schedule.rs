//! Bounds the orders of steps in a scenario.
//!
//! Readmitting a server takes dozens of messages, far too many to try all their orders. So messages arrive in
//! a default order, and each other step while one is due is a *deviation*: a loss, a delay, or an early
//! timeout, request or fault. `Bounds::deviations` limits their number on a path. While no message is due,
//! any step may happen.

use crate::action::ActionKind;
use crate::bounds::Bounds;
use crate::packet::Packet;
use crate::symmetry::ServerIndex;

/// The state of the network, and how often the steps that only scenarios have may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Schedule {
    pub(crate) deviations: u8,
    pub(crate) elections: u8,
    /// Whether the scenario's event may still happen.
    pub(crate) has_event: bool,
    /// The server whose messages are lost in both directions.
    pub(crate) partitioned: Option<ServerIndex>,
    /// One bit for each link whose messages wait until the network heals.
    delayed: u64,
    /// Whether a refusal of a follower's read has arrived. Later ones are lost, because each causes a retry
    /// with a new request ID, and so a new state.
    has_refused_read: bool,
}

impl Schedule {
    pub(crate) fn new(bounds: &Bounds) -> Schedule {
        let Bounds { deviations, elections, .. } = *bounds;
        Schedule {
            deviations,
            elections,
            has_event: true,
            partitioned: None,
            delayed: 0,
            has_refused_read: false,
        }
    }

    pub(crate) fn delays(&self, packet: &Packet) -> bool {
        self.delayed & link(packet) != 0
    }

    pub(crate) fn drops(&self, packet: &Packet) -> bool {
        self.partitioned.is_some_and(|server| server == packet.from || server == packet.to)
            || (self.has_refused_read && packet.is_read_refusal())
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.partitioned.is_none() && self.delayed == 0
    }

    /// Records a step of a server.
    pub(crate) fn note(&mut self, server: ServerIndex, kind: &ActionKind, leads: bool) {
        match kind {
            ActionKind::Timeout if !leads => self.elections = self.elections.saturating_sub(1),
            ActionKind::Wipe | ActionKind::Rollback { .. } | ActionKind::Administer(_) => {
                self.has_event = false
            }
            ActionKind::Deliver(packet, _) if packet.is_read_refusal() => self.has_refused_read = true,
            ActionKind::Delay(packet) => self.delayed |= link(packet),
            ActionKind::Partition => self.partitioned = Some(server),
            ActionKind::Heal => (self.partitioned, self.delayed) = (None, 0),
            _ => {}
        }
    }
}

fn link(packet: &Packet) -> u64 {
    1 << (packet.from.0 * 8 + packet.to.0)
}
