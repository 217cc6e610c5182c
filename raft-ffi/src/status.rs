//! The status that every call returns.

use std::ffi::{CStr, c_char};

use raft_node::blocking::FailureCode;

/// The result of a call. The numbers never change their meaning, but new ones may be added.
///
/// After a failure, `raft_last_error_message()` returns the message.
#[repr(i32)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum raft_status {
    /// Success.
    #[default]
    RAFT_OK = 0,
    /// The key is not set. Nothing failed.
    RAFT_NOT_FOUND = 1,
    /// A pointer is NULL that must not be. Nothing was done.
    RAFT_NULL_ARGUMENT = 2,
    /// A string is not valid UTF-8. Nothing was done.
    RAFT_INVALID_UTF8 = 3,
    /// A bug in this library, caught before it could crash your program. A write may have been executed.
    /// Please report the message.
    RAFT_PANIC = 4,
    /// An argument is invalid. Nothing was done.
    RAFT_BAD_REQUEST = 10,
    /// The configuration of a node is invalid.
    RAFT_CONFIG = 11,
    /// The node cannot listen on the address: it is in use, does not belong to this host, or is not
    /// permitted.
    RAFT_LISTEN = 12,
    /// The data directory cannot be used: another process has it, or it cannot be written.
    RAFT_DATA_DIRECTORY = 13,
    /// The content of the data directory is corrupt or belongs to another node.
    RAFT_DAMAGED = 14,
    /// The operating system refused something that the node needs, such as memory, threads or files.
    RAFT_SYSTEM = 15,
    /// No leader was known before the deadline. The call had no effect.
    RAFT_NO_LEADER = 16,
    /// No endpoint could be reached before the deadline. The call had no effect.
    RAFT_UNREACHABLE = 17,
    /// No response arrived before the deadline. The call had no effect.
    RAFT_TIMEOUT = 18,
    /// The outcome of a write is unknown. It may have been executed or may still be.
    RAFT_OUTCOME_UNKNOWN = 19,
    /// Too many requests are waiting. The call had no effect; try again later.
    RAFT_OVERLOADED = 20,
    /// A value exceeds the size limit. The call had no effect.
    RAFT_TOO_LARGE = 21,
    /// The call contradicts an earlier one or the state of the cluster. It had no effect.
    RAFT_CONFLICT = 22,
    /// The node requires an access token, or does not accept the one it got. The call had no effect.
    RAFT_UNAUTHORIZED = 23,
    /// The access token or the node does not permit the call. The call had no effect.
    RAFT_FORBIDDEN = 24,
    /// The node is stopping, has stopped, or was not started, or the client was stopped. The call had no
    /// effect.
    RAFT_SHUTTING_DOWN = 25,
    /// The node has failed. Its log and its status say why.
    RAFT_FAILED = 26,
    /// The call was interrupted. A write may have been executed or may still be.
    RAFT_INTERRUPTED = 27,
    /// An endpoint responded, but not as a Raft node does.
    RAFT_PROTOCOL = 28,
    /// The handle was created by the parent of this process. After fork(), a child has to open its own
    /// handles.
    RAFT_FORKED = 29,
    /// The leader's disk is full, and no other node can lead. The call had no effect.
    RAFT_DISK_FULL = 30,
    /// The cluster runs another state machine than the call is for. The call had no effect.
    RAFT_OTHER_STATE_MACHINE = 31,
    /// The condition of a write does not hold. The call had no effect.
    RAFT_CONDITION_FAILED = 32,
    /// The lease has expired, was revoked, or never existed. The call had no effect.
    RAFT_LEASE_NOT_FOUND = 33,
    /// The requested revision, or some of the changes since, were compacted.
    RAFT_COMPACTED = 34,
    /// The write was applied, but its result is incomplete. A retry would apply it again.
    RAFT_RESULT_LOST = 35,
}

use raft_status::*;

/// Each status with its name. For failures, this is the word of [`FailureCode::as_str`].
const NAMES: [(raft_status, &CStr); 31] = [
    (RAFT_OK, c"ok"),
    (RAFT_NOT_FOUND, c"not_found"),
    (RAFT_NULL_ARGUMENT, c"null_argument"),
    (RAFT_INVALID_UTF8, c"invalid_utf8"),
    (RAFT_PANIC, c"panic"),
    (RAFT_BAD_REQUEST, c"bad_request"),
    (RAFT_CONFIG, c"config"),
    (RAFT_LISTEN, c"listen"),
    (RAFT_DATA_DIRECTORY, c"data_directory"),
    (RAFT_DAMAGED, c"damaged"),
    (RAFT_SYSTEM, c"system"),
    (RAFT_NO_LEADER, c"no_leader"),
    (RAFT_UNREACHABLE, c"unreachable"),
    (RAFT_TIMEOUT, c"timeout"),
    (RAFT_OUTCOME_UNKNOWN, c"outcome_unknown"),
    (RAFT_OVERLOADED, c"overloaded"),
    (RAFT_TOO_LARGE, c"too_large"),
    (RAFT_CONFLICT, c"conflict"),
    (RAFT_UNAUTHORIZED, c"unauthorized"),
    (RAFT_FORBIDDEN, c"forbidden"),
    (RAFT_SHUTTING_DOWN, c"shutting_down"),
    (RAFT_FAILED, c"failed"),
    (RAFT_INTERRUPTED, c"interrupted"),
    (RAFT_PROTOCOL, c"protocol"),
    (RAFT_FORKED, c"forked"),
    (RAFT_DISK_FULL, c"disk_full"),
    (RAFT_OTHER_STATE_MACHINE, c"other_state_machine"),
    (RAFT_CONDITION_FAILED, c"condition_failed"),
    (RAFT_LEASE_NOT_FOUND, c"lease_not_found"),
    (RAFT_COMPACTED, c"compacted"),
    (RAFT_RESULT_LOST, c"result_lost"),
];

fn find(code: i32) -> Option<(raft_status, &'static CStr)> {
    NAMES.into_iter().find(|(status, _)| *status as i32 == code)
}

impl raft_status {
    fn failure(self) -> Option<FailureCode> {
        FailureCode::ALL.into_iter().find(|code| raft_status::from(*code) == self)
    }

    fn maybe_happened(self) -> bool {
        self.failure().map_or(self == RAFT_PANIC, FailureCode::maybe_happened)
    }
}

impl From<FailureCode> for raft_status {
    fn from(code: FailureCode) -> raft_status {
        let named = NAMES.into_iter().find(|(_, name)| name.to_bytes() == code.as_str().as_bytes());
        // A test checks that every failure has a status.
        named.map_or(RAFT_PANIC, |(status, _)| status)
    }
}

/// The name of a status, such as "no_leader"; "unknown" for a number that is not a status. The names never
/// change and are also the error codes of the HTTP API. The string is valid forever. Do not free it.
///
/// Threads: any, at any time.
#[unsafe(no_mangle)]
pub extern "C" fn raft_status_name(code: i32) -> *const c_char {
    find(code).map_or(c"unknown", |(_, name)| name).as_ptr()
}

/// Whether a write that returned this status may have been executed or may still be. With any other status,
/// the write was either executed (RAFT_OK) or had no effect. True for a number that is not a status.
///
/// Threads: any, at any time.
#[unsafe(no_mangle)]
pub extern "C" fn raft_status_maybe_happened(code: i32) -> bool {
    find(code).is_none_or(|(status, _)| status.maybe_happened())
}

/// Whether a call that returned this status may succeed later, because the cluster is only unavailable or
/// overloaded. Pause before a retry. If raft_status_maybe_happened() is true as well, a retry may apply a
/// write twice. False for a stopped node or client, so a loop that checks it ends at shutdown.
///
/// Threads: any, at any time.
#[unsafe(no_mangle)]
pub extern "C" fn raft_status_is_retryable(code: i32) -> bool {
    find(code).and_then(|(status, _)| status.failure()).is_some_and(FailureCode::is_outage)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_failure_has_a_unique_number_and_name() {
        let numbers: BTreeSet<i32> =
            FailureCode::ALL.iter().map(|code| raft_status::from(*code) as i32).collect();
        assert_eq!(numbers.len(), FailureCode::ALL.len());
        for code in FailureCode::ALL {
            let status = raft_status::from(code);
            assert_eq!(find(status as i32).unwrap().1.to_str(), Ok(code.as_str()));
            assert_eq!(raft_status_maybe_happened(status as i32), code.maybe_happened());
        }
    }

    #[test]
    fn status_numbers_are_stable() {
        let numbers: Vec<i32> = NAMES.iter().map(|(status, _)| *status as i32).collect();
        let given: Vec<i32> = (0..=4).chain(10..=35).collect();
        assert_eq!(numbers, given);
        assert_eq!((RAFT_NO_LEADER as i32, RAFT_OUTCOME_UNKNOWN as i32, RAFT_FORKED as i32), (16, 19, 29));
    }

    #[test]
    fn only_outages_are_retryable() {
        let retryable = (-1..100).filter(|code| raft_status_is_retryable(*code));
        let names: Vec<_> = retryable.map(|code| find(code).unwrap().1.to_str().unwrap()).collect();
        assert_eq!(
            names,
            ["no_leader", "unreachable", "timeout", "outcome_unknown", "overloaded", "disk_full"]
        );
    }

    #[test]
    fn statuses_with_an_unknown_outcome() {
        let maybe = |status: raft_status| raft_status_maybe_happened(status as i32);
        assert!(maybe(RAFT_OUTCOME_UNKNOWN) && maybe(RAFT_INTERRUPTED) && maybe(RAFT_PANIC));
        assert!(maybe(RAFT_RESULT_LOST));
        assert!(!maybe(RAFT_OK) && !maybe(RAFT_NOT_FOUND) && !maybe(RAFT_NO_LEADER) && !maybe(RAFT_TIMEOUT));
        assert!(raft_status_maybe_happened(-1) && raft_status_maybe_happened(i32::MAX));
    }
}
