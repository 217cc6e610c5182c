//! Finds environment variables that look like settings but are unknown, such as `RAFT_DATADIR`.

use std::ffi::OsString;

use raft_common::system::setting_text::trim_setting;

use super::SETTINGS;

/// What clients, tests and benchmarks read. The other variables of clients are also settings of a node.
const NON_NODE_VARIABLES: [&str; 3] = ["RAFT_ENDPOINTS", "RAFT_TOKEN", "RAFT_SERVER_BIN"];

/// Whether Kubernetes sets such a variable for each service, such as `RAFT_SERVICE_HOST` and
/// `RAFT_PORT_12000_TCP` for one with the name `raft`.
pub(crate) fn is_kubernetes_variable(name: &str) -> bool {
    name.contains("_SERVICE_") || name.contains("_PORT")
}

/// Returns those of the names that begin with `RAFT_` and that nothing reads.
pub(crate) fn unknown_variables(names: impl Iterator<Item = OsString>) -> Vec<String> {
    let is_read = |name: &str| {
        NON_NODE_VARIABLES.contains(&name)
            || is_kubernetes_variable(name)
            || SETTINGS.iter().any(|setting| setting.variable() == name)
    };
    let names = names.filter_map(|name| Some(trim_setting(name.to_str()?).to_owned()));
    names.filter(|name| name.starts_with("RAFT_") && !is_read(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_that_nothing_reads_is_found() {
        let names = [
            "RAFT_DATADIR",
            "RAFT_DATA_DIR",
            "\u{feff}RAFT_HOST",
            "RAFT_ENDPOINTS",
            "RAFT_TOKEN_FILE",
            "RAFT_SERVICE_HOST",
            "RAFT_PORT_12000_TCP_ADDR",
            "RAFT_PORT",
            "RAFTING",
            "HOME",
        ];
        assert_eq!(unknown_variables(names.into_iter().map(OsString::from)), ["RAFT_DATADIR"]);
    }
}
