//! Creates a flag for each setting.

use std::collections::BTreeMap;

use clap::{Arg, ArgAction, ArgMatches, Command};

use super::{SETTINGS, Setting};

/// The headings of `--help`, each with the names of its settings.
const GROUPS: [(&str, &str); 6] = [
    ("Cluster settings", "peers join host advertise single replace max-cluster-version"),
    ("Storage settings", "data-dir ephemeral record-mib history-mib snapshot-mib"),
    (
        "Timing settings",
        "election-timeout-min election-timeout-max heartbeat-interval request-timeout drain-delay",
    ),
    (
        "Security settings",
        "tls-ca tls-cert tls-key tls-mode tls-client-auth tls-members-by-host tls-common-name-auth \
         token-file token-mode allow-origin insecure",
    ),
    (
        "Resource settings",
        "max-value-bytes max-connections max-requests max-buffer-mib max-head-bytes head-timeout \
         body-timeout max-watchers max-txn-ops max-keys max-store-mib io-threads",
    ),
    ("Monitoring settings", "metrics-address log-level log-format log-slow"),
];

/// The given flags, by the name of the setting. They are parsed later, together with values from other
/// sources, so that invalid values always cause the same message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flags<const CLUSTER: bool>(BTreeMap<&'static str, String>);

/// The flags of `raft-server <NODE_ID> <PORT>`.
pub(crate) type NodeFlags = Flags<false>;
/// The flags of `raft-server cluster`.
pub(crate) type ClusterFlags = Flags<true>;

impl<const CLUSTER: bool> Flags<CLUSTER> {
    /// Returns the texts by the name of the setting.
    pub(crate) fn texts(&self) -> &BTreeMap<&'static str, String> {
        &self.0
    }
}

impl<const CLUSTER: bool> clap::Args for Flags<CLUSTER> {
    fn augment_args(command: Command) -> Command {
        let mut settings: Vec<&Setting> = SETTINGS.iter().collect();
        settings.sort_by_key(|setting| group(setting));
        settings.into_iter().fold(command, |command, setting| match setting.help(CLUSTER) {
            Some(help) => command.arg(argument(setting, help).hide_short_help(!CLUSTER)),
            None => command,
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const CLUSTER: bool> clap::FromArgMatches for Flags<CLUSTER> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let taken = SETTINGS.iter().filter(|setting| setting.help(CLUSTER).is_some());
        let given = taken.filter_map(|s| Some((s.name, matches.get_one::<String>(s.name)?.clone())));
        Ok(Flags(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = <Self as clap::FromArgMatches>::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Returns the position of a setting's group. One without a group is listed under "Options".
fn group(setting: &Setting) -> Option<usize> {
    GROUPS.iter().position(|(_, names)| names.split(' ').any(|name| name == setting.name))
}

fn argument(setting: &Setting, help: &str) -> Arg {
    let arg = Arg::new(setting.name)
        .long(setting.name)
        .action(ArgAction::Set)
        .help_heading(group(setting).map(|position| GROUPS[position].0))
        .help(format!("{help} [env: {}]", setting.variable()));
    match setting.value {
        Some(value) => arg.value_name(value),
        // With a value, `--ephemeral=false` can override the environment or the file.
        None => {
            arg.num_args(0..=1).require_equals(true).default_missing_value("true").value_name("true|false")
        }
    }
}
