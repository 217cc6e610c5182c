//! etcd's v3 API in terms of the store, without sockets, threads or clocks.

#![forbid(unsafe_code)]
