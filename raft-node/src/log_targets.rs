//! The target of a log line is the path of its module. Users' filters and Python's loggers also know
//! shorter paths.

/// Each short path, and the module's real one.
pub const SHORT_TARGETS: [(&str, &str); 7] = [
    ("raft_node::endpoints", "raft_node::server::endpoints"),
    ("raft_node::figures", "raft_node::api::figures"),
    ("raft_node::http", "raft_node::server::http"),
    ("raft_node::recorder", "raft_node::disk::recorder"),
    ("raft_node::sockets", "raft_node::network::sockets"),
    ("raft_node::tls", "raft_node::network::tls"),
    ("raft_node::transport", "raft_node::node::transport"),
];

/// The span of the warnings that Python shows even if the program has not configured logging.
pub const VISIBLE_WARNING_SPAN: &str = "visible_warning";
