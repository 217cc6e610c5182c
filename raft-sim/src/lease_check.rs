//! Checks that no lease expires before its TTL. Time in which the leader refused renewals does not count.

use std::ops::Range;
use std::time::Duration;

use raft_core::kv::{Answer, Attach, Command, LeaseId, Operation, OperationResult, Set};
use raft_core::types::Time;

use crate::recorded_store::Executed;

/// A server's clock gains at most this many microseconds in a second.
pub(crate) const MAX_CLOCK_GAIN: u64 = 200_000;

/// When things happened, in simulated time.
#[derive(Debug, Default)]
pub(crate) struct EventTimes {
    /// When the first server executed each command, and which leader had appended it.
    ran: Vec<(Time, Option<usize>)>,
    /// Which leader refused all commands, and when.
    refusals: Vec<(usize, Range<Time>)>,
    /// When a server's clock jumped, and how far.
    jumps: Vec<(Time, Duration)>,
}

impl EventTimes {
    /// Records that these commands have been executed by now.
    pub(crate) fn record_executed(
        &mut self,
        commands: &[Executed],
        leader: impl Fn(&Executed) -> Option<usize>,
        now: Time,
    ) {
        self.ran.extend(commands.iter().skip(self.ran.len()).map(|command| (now, leader(command))));
    }

    /// Records whether a server is a leader that refuses all commands from now on.
    pub(crate) fn record_refusing(&mut self, at: usize, refuses: bool, now: Time) {
        let open = Time::from_micros(u64::MAX);
        match self.refusals.iter_mut().find(|(server, span)| *server == at && span.end == open) {
            Some((_, span)) if !refuses => span.end = now,
            None if refuses => self.refusals.push((at, now..open)),
            _ => {}
        }
    }

    pub(crate) fn jumps(&mut self, now: Time, by: Duration) {
        self.jumps.push((now, by));
    }

    /// The maximum time that the servers can have counted from a moment until a command was executed. The
    /// lease clock adds up the times of several servers. The command's leader has not counted the time in
    /// which it refused commands, but an earlier leader may have, as its follower.
    fn max_elapsed(&self, from: Time, command: usize) -> Duration {
        let (to, leader) = self.ran[command];
        let jumps = self.jumps.iter().filter(|(at, _)| (from..=to).contains(at));
        let jumped: Duration = jumps.map(|(_, by)| *by).sum();
        let of_another = self.ran[..command].iter().rfind(|(_, other)| *other != leader);
        let leads_from = of_another.map_or(from, |(at, _)| from.max(*at));
        let refusals = self.refusals.iter().filter(|(at, _)| Some(*at) == leader);
        let refused: Duration =
            refusals.map(|(_, span)| span.end.min(to).since(span.start.max(leads_from))).sum();
        let passed = to.since(from) - refused;
        passed + passed * u32::try_from(MAX_CLOCK_GAIN).expect("small") / 1_000_000 + jumped
    }

    /// Checks that a lease did not expire early. `command` is the position of the command that expired it,
    /// and `sent` is when a client sent the request that granted or renewed it.
    pub(crate) fn check(&self, lease: LeaseId, ttl_ms: u64, sent: Time, command: usize) {
        let (ended, _) = self.ran[command];
        let lasted = self.max_elapsed(sent, command) + Duration::from_millis(1);
        assert!(
            lasted >= Duration::from_millis(ttl_ms),
            "Leases: {lease} was to last {ttl_ms} ms from {sent:?} on, and ended at {ended:?}, after \
             {lasted:?} in which it could be renewed"
        );
    }
}

/// The leases that this command grants or renews, with their TTL in milliseconds.
pub(crate) fn started_leases(command: &Command, reply: &Answer) -> Vec<(LeaseId, u64)> {
    match (command, reply) {
        (_, Answer::Leased { lease, ttl_ms }) => vec![(*lease, *ttl_ms)],
        (Command::Transact(transaction), Answer::Transacted(reply)) if reply.succeeded => {
            let begun = |(operation, result): (&Operation, &OperationResult)| match (operation, result) {
                (
                    Operation::Set(Set { lease: Attach::New { ttl_ms }, .. }),
                    OperationResult::Set { written, .. },
                ) => written.lease.map(|lease| (lease, *ttl_ms)),
                _ => None,
            };
            transaction.blocks[0].then.iter().zip(&reply.results).filter_map(begun).collect()
        }
        _ => Vec::new(),
    }
}
