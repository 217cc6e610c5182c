//! Converts etcd's options to the settings of a single node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use raft_common::system::setting_text::variable;
use raft_node::config::MAX_TXN_OPS;
use raft_node::config::{MAX_VALUE_BYTES, Storage, TlsMode, is_loopback, split_address};
use raft_node::core::types::NodeId;
use raft_platform::net::has_dual_stack;

use super::options::{EtcdOptions, OptionValue};
use crate::settings::{NodeSettings, SettingLayers};

const DEFAULT_NAME: &str = "default";
const DEFAULT_PORT: u16 = 2379;
/// The data directory of Bitnami's image. Setups mount their volume at any level of it.
const BITNAMI_DATA: &str = "/bitnami/etcd/data";
const BITNAMI_ROOT: &str = "/bitnami";

#[derive(Clone, PartialEq, Eq)]
struct Url {
    is_https: bool,
    host: String,
    port: u16,
}

impl Url {
    fn parse(text: &str) -> Option<Url> {
        let (scheme @ ("http" | "https"), address) = text.split_once("://")? else { return None };
        let (host, port) = split_address(address.trim_end_matches('/')).ok()?;
        Some(Url { is_https: scheme == "https", host: host.to_owned(), port })
    }

    fn parse_list(value: &OptionValue) -> Result<Vec<Url>, String> {
        let invalid = |text| value.message(format!("{text:?} is not http://HOST:PORT or https://HOST:PORT"));
        value.items().map(|text| Url::parse(text).ok_or_else(|| invalid(text))).collect()
    }

    /// Like etcd, listens on IPv4 for `localhost`, even if that resolves to `::1` first, and on IPv6 too for
    /// `0.0.0.0`.
    fn for_listening(self) -> Url {
        match self.host.as_str() {
            "localhost" => Url { host: "127.0.0.1".to_owned(), ..self },
            "0.0.0.0" if has_dual_stack() => Url { host: "::".to_owned(), ..self },
            _ => self,
        }
    }

    /// Whether a listener on this URL also accepts the connections for another one.
    fn covers(&self, other: &Url) -> bool {
        let is_ipv6 = other.host.contains(':');
        self.port == other.port
            && match self.host.as_str() {
                "0.0.0.0" => !is_ipv6,
                "::" => is_ipv6 || has_dual_stack(),
                _ => false,
            }
    }

    fn address(&self) -> String {
        let Url { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

/// Returns the node's settings, and the warnings to log.
///
/// # Errors
/// When a value is invalid, or the node could not do what the options ask for.
pub(super) fn translate(options: EtcdOptions) -> Result<(NodeSettings, Vec<String>), String> {
    let mut translation = Translation { options, flags: BTreeMap::new(), origins: BTreeMap::new() };
    let name = translation.name()?;
    let (main, others) = translation.listeners()?;
    translation.addresses(&main)?;
    translation.tls(main.is_https)?;
    translation.limits()?;
    translation.logging();
    translation.copy("data-dir", "data-dir");
    translation.copy("cors", "allow-origin");
    let Translation { options: EtcdOptions { mapped, mut warnings, is_bitnami }, flags, origins } =
        translation;
    debug_assert!(mapped.is_empty(), "{:?} were not translated", mapped.keys());

    let layers = SettingLayers::load(&flags, variable)?.with_flag_origins(origins);
    let mut settings = layers.node(name.clone(), main.port)?;
    let storage = layers.storage()?;
    let config = settings.builder.config_mut();
    config.additional_addresses = others.iter().map(Url::address).collect();
    config.tls_without_peers = true;
    config.storage =
        storage.unwrap_or_else(|| Storage::Directory(default_directory(&name, is_bitnami, &mut warnings)));
    if main.is_https && !config.tls.client_auth {
        // `Config` requires a CA, although no caller is verified.
        config.tls.ca = config.tls.cert.clone();
    }
    if !main.is_https && config.tls.mode != TlsMode::Off {
        return Err("RAFT_TLS_CERT or RAFT_TLS_MODE contradicts an http:// client URL: unset it".to_owned());
    }
    // etcd serves such URLs to everybody. With TLS, the node logs the warning itself.
    let has_only_tls = config.tls.mode == TlsMode::Required && !config.tls.client_auth;
    config.insecure = (!main.is_https || has_only_tls) && !is_loopback(&main.host);
    if config.insecure && !main.is_https && config.access.token_file.is_none() {
        let address = main.address();
        warnings.push(format!("insecure: other hosts can use {address} without TLS or authentication"));
    }
    Ok((settings, warnings))
}

/// Returns etcd's default data directory, or Bitnami's if its volume is mounted.
fn default_directory(name: &NodeId, is_bitnami: bool, warnings: &mut Vec<String>) -> PathBuf {
    let directory = PathBuf::from(format!("{name}.etcd"));
    if !is_bitnami || !Path::new(BITNAMI_ROOT).is_dir() {
        return directory;
    }
    // Release 0.6.0 stored its data outside the volume.
    if !directory.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return BITNAMI_DATA.into();
    }
    warnings.push(format!(
        "the data is in {}, outside Bitnami's volume, and may be lost with this container: stop the node and \
         move that directory to {BITNAMI_DATA}, or name it in ETCD_DATA_DIR to keep it",
        std::path::absolute(&directory).as_ref().unwrap_or(&directory).display()
    ));
    directory
}

struct Translation {
    /// What is not translated yet.
    options: EtcdOptions,
    /// The node's flags, and the option that each comes from.
    flags: BTreeMap<&'static str, String>,
    origins: BTreeMap<&'static str, String>,
}

impl Translation {
    fn take(&mut self, name: &str) -> Option<OptionValue> {
        self.options.mapped.remove(name)
    }

    fn set(&mut self, setting: &'static str, text: impl ToString, from: &OptionValue) {
        self.flags.insert(setting, text.to_string());
        self.origins.insert(setting, from.origin.clone());
    }

    /// Translates an option whose value stays the same, and returns it.
    fn copy(&mut self, name: &str, setting: &'static str) -> Option<OptionValue> {
        let value = self.take(name)?;
        self.set(setting, &value.text, &value);
        Some(value)
    }

    /// Returns the node's name, and checks that it is the only member.
    fn name(&mut self) -> Result<NodeId, String> {
        let name = match self.take("name") {
            Some(name) => NodeId::new(&name.text).map_err(|error| name.message(error))?,
            None => NodeId::new(DEFAULT_NAME).map_err(|error| error.to_string())?,
        };
        let own = format!("{name}=");
        if let Some(cluster) = self.take("initial-cluster")
            && let Some(other) = cluster.items().find(|member| !member.starts_with(&own))
        {
            return Err(cluster.message(format!(
                "{other:?} is not this member ({name}), and raft-server etcd runs a single node: to form a \
                 cluster, run raft-server NAME PORT --peers NAME=HOST:PORT,…"
            )));
        }
        self.flags.insert("single", true.to_string());
        Ok(name)
    }

    /// Returns the main client URL and the others. The main one is on loopback only if all are.
    fn listeners(&mut self) -> Result<(Url, Vec<Url>), String> {
        let host = if self.options.is_bitnami { "0.0.0.0" } else { "localhost" };
        let default = Url { is_https: false, host: host.to_owned(), port: DEFAULT_PORT };
        let mut given =
            self.take("listen-client-urls").as_ref().map_or(Ok(vec![default]), Url::parse_list)?;
        given.extend(self.take("listen-client-http-urls").as_ref().map_or(Ok(Vec::new()), Url::parse_list)?);
        let mut urls = Vec::new();
        for url in given.into_iter().map(Url::for_listening) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        let main = urls.remove(urls.iter().position(|url| !is_loopback(&url.host)).unwrap_or(0));
        if urls.iter().any(|url| url.is_https != main.is_https) {
            return Err("--listen-client-urls mixes http:// and https://: use one scheme, and \
                        --listen-metrics-urls for health checks without TLS"
                .to_owned());
        }
        urls.retain(|url| !main.covers(url));
        Ok((main, urls))
    }

    fn addresses(&mut self, main: &Url) -> Result<(), String> {
        let is_wildcard = main.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        let advertised = match self.take("advertise-client-urls") {
            Some(value) => self.first_url(&value, main.is_https, "use the scheme of --listen-client-urls")?,
            None if is_wildcard => Url { host: "localhost".to_owned(), ..main.clone() },
            None => main.clone(),
        };
        if is_loopback(&main.host) && !is_loopback(&advertised.host) {
            self.options.warnings.push(format!(
                "other hosts cannot connect to {}, because the node listens only on {}: set \
                 --listen-client-urls",
                advertised.address(),
                main.address()
            ));
        }
        self.flags.extend([("host", main.host.clone()), ("advertise", advertised.address())]);
        if let Some(value) = self.take("listen-metrics-urls") {
            let url = self.first_url(&value, false, "use http://, or get /metrics from a client URL")?;
            self.set("metrics-address", url.for_listening().address(), &value);
        }
        Ok(())
    }

    /// Returns the first URL of an option for which a node has only one address. `advice` is for a URL with
    /// the wrong scheme.
    fn first_url(&mut self, value: &OptionValue, is_https: bool, advice: &str) -> Result<Url, String> {
        let mut urls = Url::parse_list(value)?;
        if urls.iter().any(|url| url.is_https != is_https) {
            return Err(value.message(advice));
        }
        if urls.len() > 1 {
            self.options.warnings.push(value.message("all URLs but the first are ignored"));
        }
        Ok(urls.swap_remove(0))
    }

    fn tls(&mut self, is_https: bool) -> Result<(), String> {
        let cert = self.copy("cert-file", "tls-cert");
        let key = self.copy("key-file", "tls-key");
        let ca = self.copy("trusted-ca-file", "tls-ca");
        let client_auth = self.take("client-cert-auth");
        if !is_https {
            let advice = "has no effect on http://, so use https:// in --listen-client-urls";
            return cert.or(key).or(ca).or(client_auth).map_or(Ok(()), |value| Err(value.message(advice)));
        }
        if cert.is_none() || key.is_none() {
            return Err("an https:// client URL needs --cert-file and --key-file".to_owned());
        }
        self.flags.insert("tls-mode", "required".to_owned());
        match (ca, client_auth) {
            // With a CA, etcd requires client certificates even without --client-cert-auth.
            (Some(ca), _) => self.set("tls-client-auth", true, &ca),
            (None, Some(client_auth)) => return Err(client_auth.message("needs --trusted-ca-file")),
            (None, None) => {}
        }
        Ok(())
    }

    fn limits(&mut self) -> Result<(), String> {
        let number = |value: &OptionValue| {
            let invalid = |_| value.message(format!("{:?} is not a whole number", value.text));
            value.text.parse::<i64>().map_err(invalid)
        };
        if let Some(quota) = self.take("quota-backend-bytes") {
            self.set("max-store-mib", number(&quota)?.max(0).cast_unsigned().div_ceil(1 << 20), &quota);
        }
        for (name, setting, max) in [
            ("max-request-bytes", "max-value-bytes", MAX_VALUE_BYTES as i64),
            ("max-txn-ops", "max-txn-ops", MAX_TXN_OPS as i64),
        ] {
            let Some(value) = self.take(name) else { continue };
            let limit = number(&value)?;
            if limit > max {
                self.options.warnings.push(value.message(format!("lowered to the maximum of {max}")));
            }
            self.set(setting, limit.min(max), &value);
        }
        Ok(())
    }

    fn logging(&mut self) {
        if let Some(level) = self.take("log-level") {
            let is_above_error = ["dpanic", "panic", "fatal"].contains(&level.text.as_str());
            self.set("log-level", if is_above_error { "error" } else { &level.text }, &level);
        }
        if let Some(debug) = self.take("debug") {
            self.set("log-level", "debug", &debug);
        }
        if let Some(format) = self.take("log-format") {
            self.set("log-format", if format.text == "console" { "text" } else { &format.text }, &format);
        }
    }
}
