//! The names of settings in messages. `raft-server` has flags, whereas programs that embed a node have keys.

/// Defines [`SettingNames`] from the keys and flags of the settings that messages name.
macro_rules! setting_names {
    ($($key:ident = $flag:literal,)*) => {
        /// How a node's program names its settings.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct SettingNames {
            $(#[doc = concat!("The name of `", $flag, "`.")] pub $key: &'static str,)*
        }

        impl SettingNames {
            /// The flags of `raft-server`.
            pub const FLAGS: SettingNames = SettingNames { $($key: $flag,)* };
            /// The keys of `raft.toml`, which are also the names in Rust, Python and C.
            pub const KEYS: SettingNames = SettingNames { $($key: concat!("`", stringify!($key), "`"),)* };
        }
    };
}

setting_names! {
    peers = "--peers",
    join = "--join",
    single = "--single",
    host = "--host",
    advertise = "--advertise",
    replace = "--replace",
    token_file = "--token-file",
    insecure = "--insecure",
    tls_ca = "--tls-ca",
    tls_cert = "--tls-cert",
    tls_key = "--tls-key",
    tls_client_auth = "--tls-client-auth",
    tls_members_by_host = "--tls-members-by-host",
    max_cluster_version = "--max-cluster-version",
    election_timeout_min = "--election-timeout-min",
    election_timeout_max = "--election-timeout-max",
    heartbeat_interval = "--heartbeat-interval",
}

impl Default for &SettingNames {
    fn default() -> Self {
        &SettingNames::KEYS
    }
}
