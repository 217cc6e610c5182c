//! Resource limits for clients.

use std::time::Duration;

/// Resource limits for clients. A request that exceeds one is rejected and has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Open connections, from 1 to 1,000,000. Fewer if the operating system allows fewer open files.
    pub connections: usize,
    /// Requests that wait for the replica's response, from 1 to [`Limits::MAX_REQUESTS`].
    pub requests: usize,
    /// Memory in MiB for the in-flight requests that are larger than 64 KiB, from 16 to 1,048,576. There is
    /// as much for large responses, and for reads of the store.
    pub buffer_mib: usize,
    /// The size in bytes of a request line and its headers together, from 4,096 to 262,144.
    pub head_bytes: usize,
    /// The time for the request line and headers, from their first byte: from 1 ms to 1 hour.
    pub head_timeout: Duration,
    /// The time for the body: from 1 ms to 1 hour. A body that stalls for 10 seconds ends earlier.
    pub body_timeout: Duration,
    /// Watchers, from 0 to 1,000,000.
    pub watchers: usize,
    /// Keys in the store. 0 stands for no limit.
    pub keys: usize,
    /// The size of all keys and values in MiB. 0 stands for no limit.
    pub store_mib: usize,
}

impl Limits {
    /// The highest [`Limits::requests`].
    pub const MAX_REQUESTS: usize = 32_768;
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections: 16_384,
            requests: Limits::MAX_REQUESTS,
            buffer_mib: 256,
            head_bytes: 32 << 10,
            head_timeout: Duration::from_secs(5),
            body_timeout: Duration::from_mins(1),
            watchers: 10_000,
            keys: 0,
            store_mib: 0,
        }
    }
}
