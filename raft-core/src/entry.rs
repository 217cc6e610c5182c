//! Log entries: the unit of replication.

use alloc::boxed::Box;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::members::Configuration;
use crate::types::{ClusterId, Level, LogIndex, Term};

/// One entry of the replicated log (paper §5.3).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The entry's position in the log.
    pub index: LogIndex,
    /// The term of the leader that created it.
    pub term: Term,
    /// What the entry contains.
    pub payload: Payload,
}

/// In memory, a log of small commands consists mostly of these structs. So rare, large contents are boxed.
const _: () = assert!(size_of::<Entry>() <= 64);

impl Entry {
    /// An upper estimate of the bytes that an entry takes besides its command, for byte limits.
    pub(crate) const OVERHEAD: usize = 32;

    /// The approximate size of this entry on the wire and on disk, for flow control.
    #[must_use]
    #[inline]
    pub fn cost(&self) -> usize {
        match &self.payload {
            Payload::Command(Command { session: None, data }) => Self::OVERHEAD + data.len(),
            other => Self::OVERHEAD + other.cost(),
        }
    }
}

impl Payload {
    fn cost(&self) -> usize {
        match self {
            Payload::Noop | Payload::Snapshot | Payload::Level(_) => 0,
            Payload::Genesis(genesis) => genesis.configuration.cost(),
            Payload::Configuration(configuration) => configuration.cost(),
            Payload::Command(command) => {
                let session = command.session.as_ref().map_or(0, |s| s.client.as_bytes().len() + 16);
                session + command.data.len()
            }
        }
    }
}

/// The kinds of entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload {
    /// Starts a leader's term, so that the leader can commit the entries before it (paper §8, §5.4.2).
    Noop,
    /// The first entry of a cluster's log, with the cluster's id.
    Genesis(Box<Genesis>),
    /// A client's command.
    Command(Command),
    /// The cluster's members from here on. Each server uses it as soon as it is in its log (paper §6).
    Configuration(Box<Configuration>),
    /// A mark at which every server takes a snapshot, unless it is still busy with another one (paper §7).
    Snapshot,
    /// From here on the cluster runs at this level. Every member understands it.
    Level(Level),
}

/// The content of entry 1, which the first leader writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Genesis {
    /// The new cluster's id.
    pub cluster_id: ClusterId,
    /// The first members: the ones that all of them were started with.
    pub configuration: Configuration,
}

/// A command for the state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Command {
    /// Ensures that a retried command takes effect only once (dissertation §6.3).
    pub session: Option<Box<SessionStep>>,
    /// The command in the state machine's encoding. Empty for [`Sequence::Open`].
    pub data: Bytes,
}

/// Identifies one command of a client, so that servers can deduplicate retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionStep {
    /// The client.
    pub client: ClientId,
    /// Which of the client's commands this is.
    pub sequence: Sequence,
}

/// The place of a command among its client's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Sequence {
    /// The client id was generated for this command alone (an `Idempotency-Key` alone).
    Only,
    /// Opens the session and does nothing else. It can safely be retried.
    Open,
    /// A numbered command of an open session. It is refused, not executed, if the session is unknown.
    Number {
        /// Starts at 1. Each number is used for one command.
        number: u64,
        /// The client has received all responses below this number, so the servers may discard them.
        answered_below: u64,
    },
}

/// A client's self-chosen name: 1 to 128 bytes of printable ASCII.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Bytes")]
pub struct ClientId(Bytes);

/// A client id that breaks the rule of [`ClientId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an idempotency key is 1 to 128 printable ASCII characters")]
pub struct InvalidClientId;

impl ClientId {
    /// The maximum length of a client id, in bytes.
    pub const MAX_LEN: usize = 128;

    /// Checks a name.
    ///
    /// # Errors
    /// When it is empty, longer than 128 bytes, or holds anything but printable ASCII.
    pub fn new(name: &[u8]) -> Result<ClientId, InvalidClientId> {
        ClientId::try_from(Bytes::copy_from_slice(name))
    }

    /// The name's bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Bytes> for ClientId {
    type Error = InvalidClientId;
    fn try_from(name: Bytes) -> Result<ClientId, InvalidClientId> {
        let valid =
            (1..=Self::MAX_LEN).contains(&name.len()) && name.iter().all(|b| (b' '..=b'~').contains(b));
        if valid { Ok(ClientId(name)) } else { Err(InvalidClientId) }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;
    use crate::types::NodeId;

    #[test]
    fn client_ids_follow_the_contract() {
        for good in [&b"a"[..], b" ~", &[b'x'; 128]] {
            assert_eq!(ClientId::new(good).map(|id| id.as_bytes().to_vec()), Ok(good.to_vec()));
        }
        for bad in [&b""[..], b"a\n", b"\x7f", "\u{e9}".as_bytes(), &[b'x'; 129]] {
            assert_eq!(ClientId::new(bad), Err(InvalidClientId), "{bad:?}");
        }
    }

    /// Flow control and batching rely on these estimates, which must be within 64 bytes of the encoded size.
    #[test]
    fn the_cost_approximates_the_encoded_size() {
        let command = |client: Option<usize>, data: usize| {
            let sequence = Sequence::Number { number: 1 << 40, answered_below: 1 << 40 };
            let client = client.map(|length| ClientId::new(&vec![b'c'; length]).unwrap());
            let session = client.map(|client| Box::new(SessionStep { client, sequence }));
            Payload::Command(Command { session, data: Bytes::from(vec![1; data]) })
        };
        let configuration = |members: usize| {
            let named = |n| (NodeId::new(&format!("{n:064}")).unwrap(), "127.0.0.1:12000".to_string());
            Configuration::with_addresses((0..members).map(named))
        };
        let genesis = |members: usize| {
            let configuration = configuration(members);
            Payload::Genesis(Box::new(Genesis { cluster_id: ClusterId(u128::MAX), configuration }))
        };
        let mut payloads = vec![Payload::Noop, Payload::Snapshot, genesis(1), genesis(3), genesis(7)];
        payloads.extend([1, 3, 7].map(|members| Payload::Configuration(Box::new(configuration(members)))));
        for data in [0, 1, 1000] {
            payloads.extend([command(None, data), command(Some(1), data), command(Some(128), data)]);
        }
        for payload in payloads {
            let entry = Entry { index: LogIndex(1 << 40), term: Term(1 << 20), payload };
            let written = postcard::to_vec(&entry).unwrap().len();
            assert!(
                entry.cost().abs_diff(written) <= 64,
                "{} of {entry:?}, which takes {written}",
                entry.cost()
            );
        }
    }
}
