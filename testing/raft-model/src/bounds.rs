//! The limits of the search.

/// The limits on what may happen, and how often. Loss and reordering need none, because a message in flight
/// may be delivered at any later time, or never.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Bounds {
    /// Number of servers, all of them voters.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    pub servers: u8,
    /// Highest term of an election.
    #[arg(long, default_value_t = 2)]
    pub terms: u64,
    /// Commands that clients propose, besides the no-op that begins each term.
    #[arg(long, default_value_t = 2)]
    pub entries: u8,
    /// Messages in flight from one server to another; one more pushes the oldest out.
    #[arg(long, default_value_t = 2)]
    pub in_flight: u8,
    /// Heartbeats that a leader sends without other news.
    #[arg(long, default_value_t = 0)]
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

impl Default for Bounds {
    /// The bounds that continuous integration uses.
    fn default() -> Bounds {
        Bounds {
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
            reads: 0,
            pre_votes: false,
            keep_dead: false,
        }
    }
}
