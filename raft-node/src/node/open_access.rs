//! Warns once about a node that accepts clients without credentials, although its settings or its
//! environment suggest that it is protected. `insecure` without TLS is explicit, and needs no warning.

use std::time::Duration;

use raft_common::system::setting_names::SettingNames;
use raft_common::system::setting_text::{trim_setting, variable};
use tokio::time::sleep;

use super::{Node, ReadOptions};
use crate::log_targets::VISIBLE_WARNING_SPAN;
use crate::settings::config::TlsMode;
use crate::settings::switch;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Node {
    /// Returns the warning that applies unless the cluster requires tokens. Call it before the start returns,
    /// because the program may change its environment afterwards.
    pub(super) fn open_access_warning(&self) -> Option<String> {
        let tls = &self.config().tls;
        let access = &self.config().access;
        let address = self.listens_on();
        if self.config().authenticates_clients() {
            return None;
        }
        let value = |name| trim_setting(&variable(name).unwrap_or_default().to_string_lossy()).to_owned();
        let is_embedded = *self.config().setting_names != SettingNames::FLAGS;
        let cause = if is_embedded && access.token_file.is_none() && !value("RAFT_TOKEN_FILE").is_empty() {
            "an embedded node does not read RAFT_TOKEN_FILE"
        } else if is_embedded && !tls.client_auth && switch(&value("RAFT_TLS_CLIENT_AUTH")) == Ok(true) {
            "an embedded node does not read RAFT_TLS_CLIENT_AUTH"
        } else if tls.mode != TlsMode::Off && !address.ip().to_canonical().is_loopback() {
            "TLS alone does not authenticate clients"
        } else {
            return None;
        };
        let SettingNames { token_file, tls_client_auth, .. } = self.config().setting_names;
        Some(format!(
            "anyone who can reach {address} can read and write all data, because {cause}. To protect this \
             node, give {token_file}, or {tls_client_auth} with certificates; the mode optional is not enough"
        ))
    }

    /// Logs the warning once this node has caught up, because the replicated state may require tokens.
    pub(super) async fn warn_unless_tokens_are_required(self, warning: String) {
        while self.catch_up(ReadOptions::default()).await.is_err() {
            if self.is_terminated() {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
        if !self.authenticator().needs_token() {
            tracing::trace_span!(VISIBLE_WARNING_SPAN).in_scope(|| tracing::warn!("{warning}"));
        }
    }
}
