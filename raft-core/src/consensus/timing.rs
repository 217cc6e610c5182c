//! Election timeouts and heartbeats (paper §5.6), and the limits within which they work.

use core::time::Duration;

use serde::{Deserialize, Serialize};

/// Election timeout and heartbeat interval. The defaults are the paper's (§9.3): 150–300 ms and 50 ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// The minimum time without a message from the leader after which a follower starts an election. A
    /// follower that has heard from its leader within this time refuses to vote for another server.
    pub election_timeout_min: Duration,
    /// The maximum election timeout. Each timeout is chosen at random between the two.
    pub election_timeout_max: Duration,
    /// How often an idle leader sends a heartbeat.
    pub heartbeat_interval: Duration,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            heartbeat_interval: Duration::from_millis(50),
        }
    }
}

/// The timings do not allow elections to succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct InvalidTiming(TimingViolation);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum TimingViolation {
    #[error("heartbeat_interval {0:?} is too short: it must be at least {MIN_HEARTBEAT:?}")]
    HeartbeatTooShort(Duration),
    #[error(
        "heartbeat_interval {heartbeat:?} is too long: with election_timeout_min {min:?}, it can be at most \
         {:?}",
        *min / 2
    )]
    HeartbeatTooLong { heartbeat: Duration, min: Duration },
    #[error("election_timeout_max {max:?} is too short: it must be above election_timeout_min {min:?}")]
    NoSpread { min: Duration, max: Duration },
    #[error("election_timeout_max {0:?} is too long: it can be at most {MAX_TIMEOUT:?}")]
    TimeoutTooLong(Duration),
}

const MIN_HEARTBEAT: Duration = Duration::from_millis(1);
const MAX_TIMEOUT: Duration = Duration::from_mins(1);

impl Timing {
    /// Checks that elections can succeed: at least two heartbeats fit into the shortest election timeout, and
    /// the timeouts are spread so that votes rarely split.
    ///
    /// # Errors
    /// When the values do not allow that.
    pub fn validate(&self) -> Result<(), InvalidTiming> {
        let Timing { election_timeout_min: min, election_timeout_max: max, heartbeat_interval: heartbeat } =
            *self;
        let broken = if heartbeat < MIN_HEARTBEAT {
            TimingViolation::HeartbeatTooShort(heartbeat)
        } else if heartbeat > min / 2 {
            TimingViolation::HeartbeatTooLong { heartbeat, min }
        } else if max <= min {
            TimingViolation::NoSpread { min, max }
        } else if max > MAX_TIMEOUT {
            TimingViolation::TimeoutTooLong(max)
        } else {
            return Ok(());
        };
        Err(InvalidTiming(broken))
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn heartbeats_fit_twice_into_the_shortest_timeout_and_timeouts_are_spread() {
        let fits = |min, max, heartbeat| {
            let micros = |millis: f64| Duration::from_micros((millis * 1000.0) as u64);
            let timing = Timing {
                election_timeout_min: micros(min),
                election_timeout_max: micros(max),
                heartbeat_interval: micros(heartbeat),
            };
            timing.validate().is_ok()
        };
        assert!(Timing::default().validate().is_ok());
        assert!(fits(2.0, 2.001, 1.0), "the least of everything");
        assert!(!fits(2.0, 2.001, 0.999), "a shorter heartbeat");
        assert!(!fits(1.999, 2.001, 1.0), "a timeout that holds no two heartbeats");
        assert!(!fits(2.0, 2.0, 1.0), "timeouts that are all alike");
        assert!(!fits(3.0, 2.0, 1.0), "a range upside down");
        assert!(fits(59_999.0, 60_000.0, 50.0), "a minute");
        assert!(!fits(59_999.0, 60_000.001, 50.0), "more than a minute");
    }

    #[test]
    fn the_error_names_only_the_rule_that_is_broken() {
        let refusal = |min, max, heartbeat| {
            let timing = Timing {
                election_timeout_min: Duration::from_millis(min),
                election_timeout_max: Duration::from_millis(max),
                heartbeat_interval: Duration::from_millis(heartbeat),
            };
            timing.validate().unwrap_err().to_string()
        };
        assert_eq!(refusal(150, 300, 0), "heartbeat_interval 0ns is too short: it must be at least 1ms");
        assert_eq!(
            refusal(150, 300, 100),
            "heartbeat_interval 100ms is too long: with election_timeout_min 150ms, it can be at most 75ms"
        );
        assert_eq!(
            refusal(400, 300, 50),
            "election_timeout_max 300ms is too short: it must be above election_timeout_min 400ms"
        );
        assert_eq!(refusal(150, 61_000, 50), "election_timeout_max 61s is too long: it can be at most 60s");
    }

    #[test]
    fn the_longest_heartbeat_interval_does_not_overflow() {
        assert!(Timing { heartbeat_interval: Duration::MAX, ..Timing::default() }.validate().is_err());
    }
}
