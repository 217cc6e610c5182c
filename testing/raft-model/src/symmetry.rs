//! Symmetry reduction: server indexes, and their permutations.

use raft_core::types::NodeId;

/// A server's number, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerIndex(pub u8);

impl ServerIndex {
    /// The server's position in a list.
    #[must_use]
    pub fn at(self) -> usize {
        usize::from(self.0)
    }

    /// The server's name: `n1`, `n2` and so on.
    #[must_use]
    pub fn id(self) -> NodeId {
        NodeId::new(&self.to_string()).expect("a letter and a number")
    }

    /// The server with this name.
    #[must_use]
    pub fn of(id: &NodeId) -> ServerIndex {
        let number: u8 = id.as_str()[1..].parse().expect("a letter and a number");
        ServerIndex(number - 1)
    }

    /// All servers of a cluster of this size.
    pub fn all(servers: u8) -> impl DoubleEndedIterator<Item = ServerIndex> + Clone {
        (0..servers).map(ServerIndex)
    }
}

impl std::fmt::Display for ServerIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

/// One way to renumber the servers: the new number of each.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permutation(Vec<u8>);

impl Permutation {
    /// The new number of a server.
    #[must_use]
    pub fn of(&self, place: ServerIndex) -> u8 {
        self.0[place.at()]
    }

    /// Returns all permutations of this many servers, beginning with the identity. All servers start in the
    /// same state and follow the same rules. So if a permutation turns one state into another, it does the
    /// same with their futures.
    #[must_use]
    pub fn all(servers: u8) -> Vec<Permutation> {
        let mut all = vec![vec![]];
        for next in 0..servers {
            all = all
                .into_iter()
                .flat_map(|shorter: Vec<u8>| {
                    (0..=shorter.len()).rev().map(move |at| {
                        let mut longer = shorter.clone();
                        longer.insert(at, next);
                        longer
                    })
                })
                .collect();
        }
        all.into_iter().map(Permutation).collect()
    }
}
