//! The limits of the search.

/// A configuration at the latest cluster version. All but `Admission` begin with a leader and one committed
/// command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// New servers admit each other, elect a leader and raise the level. One may be wiped meanwhile.
    Admission,
    /// Only elections, commands, reads and faults.
    Replication,
    /// Any one server restarts with an empty disk.
    Wipe,
    /// Any one server restarts from an image of its disk, taken before the first election or after the setup.
    Rollback,
    /// The last server is no member yet. The leader adds it, replaces a voter with it, or removes a voter.
    Membership,
    /// The servers take a snapshot and compact their logs.
    Snapshot,
}

/// The limits on what may happen, and how often. Loss and reordering need none, because a message in flight
/// may be delivered at any later time, or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Bounds {
    /// Check this configuration at the latest cluster version. Without one, try all orders at the first
    /// cluster version.
    #[arg(long)]
    pub scenario: Option<Scenario>,
    /// In a scenario: steps that deviate from the default order of messages, such as a loss or a delay.
    #[arg(long, default_value_t = 0, requires = "scenario")]
    pub deviations: u8,
    /// In a scenario: election timeouts of servers that do not lead.
    #[arg(long, default_value_t = 1, requires = "scenario")]
    pub elections: u8,
    /// Number of servers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    pub servers: u8,
    /// Highest term of an election.
    #[arg(long, default_value_t = 2, conflicts_with = "scenario")]
    pub terms: u64,
    /// Commands that clients propose, besides the no-op that begins each term.
    #[arg(long, default_value_t = 2)]
    pub entries: u8,
    /// Messages in flight from one server to another; one more pushes the oldest out.
    #[arg(long, default_value_t = 2, conflicts_with = "scenario")]
    pub in_flight: u8,
    /// Heartbeats that a leader sends without other news.
    #[arg(long, default_value_t = 0, conflicts_with = "scenario")]
    pub heartbeats: u8,
    /// Total number of faults of the kinds below.
    #[arg(long, default_value_t = 1)]
    pub faults: u8,
    /// Messages that overtake earlier ones between the same two servers.
    #[arg(long, default_value_t = 1)]
    pub overtakes: u8,
    /// Messages that arrive twice, the second time after all others in flight.
    #[arg(long, default_value_t = 1)]
    pub duplicates: u8,
    /// Servers that crash and restart from what is durable.
    #[arg(long, default_value_t = 1)]
    pub crashes: u8,
    /// Times that a disk does not answer at once.
    #[arg(long, default_value_t = 1)]
    pub slow_disks: u8,
    /// Leaders that step down because they hear from no majority.
    #[arg(long, default_value_t = 1)]
    pub step_downs: u8,
    /// In a scenario: partitions of one server from all others.
    #[arg(long, default_value_t = 1, requires = "scenario")]
    pub partitions: u8,
    /// Linearizable reads.
    #[arg(long, default_value_t = 0)]
    pub reads: u8,
    /// Send requests for pre-votes like other messages. By default, a server that asks for pre-votes always
    /// gets them: this allows more elections, in far fewer states.
    #[arg(long)]
    pub pre_votes: bool,
    /// Keep messages in flight that cannot change anything any more. This gives more states, and shows that
    /// leaving out such messages hides nothing.
    #[arg(long)]
    pub keep_dead: bool,
}

impl Bounds {
    /// A scenario with only its own event: no election, command, fault or deviation.
    #[must_use]
    pub fn of(scenario: Scenario) -> Bounds {
        let servers = if scenario == Scenario::Membership { 4 } else { 3 };
        Bounds { scenario: Some(scenario), servers, elections: 0, entries: 0, faults: 0, ..Bounds::default() }
    }

    /// The most messages in flight on one link. The handshakes of a scenario need several at once.
    pub(crate) fn link_capacity(&self) -> usize {
        if self.scenario.is_some() { 6 } else { usize::from(self.in_flight) }
    }
}

impl Default for Bounds {
    /// The bounds that continuous integration uses.
    fn default() -> Bounds {
        Bounds {
            scenario: None,
            deviations: 0,
            elections: 1,
            servers: 3,
            terms: 2,
            entries: 2,
            in_flight: 2,
            heartbeats: 0,
            faults: 1,
            overtakes: 1,
            duplicates: 1,
            crashes: 1,
            slow_disks: 1,
            step_downs: 1,
            partitions: 1,
            reads: 0,
            pre_votes: false,
            keep_dead: false,
        }
    }
}
