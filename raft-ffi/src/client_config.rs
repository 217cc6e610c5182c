//! The configuration of a client.

use std::time::Duration;

use raft_fork::sync::Mutex;
use raft_node::blocking::{Client, Failure};
use raft_node::client::{ClientConfig, ClientTls, Credentials, split_endpoints};

use crate::arguments::{CStrArg, DisplayName, HandlePtr, setting};
use crate::consistency;
use crate::error::CallResult;
use crate::export_to_c::export_to_c;
use crate::out_params::{OutParam, free};

/// The configuration of a client. raft_client_open() copies it. Free it with raft_client_config_free().
///
/// Defaults: the nodes are those in the variable RAFT_ENDPOINTS, or else at 127.0.0.1, ports 12000 to 12002;
/// a call may take 5 seconds; reads are linearizable.
#[derive(Debug)]
pub struct raft_client_config {
    settings: Mutex<ClientSettings>,
}

#[derive(Clone, Debug, Default)]
struct ClientSettings {
    config: ClientConfig,
    credentials: Credentials,
}

impl DisplayName for raft_client_config {
    const NAME: &'static str = "the configuration";
}

impl raft_client_config {
    /// Creates a client with these settings.
    pub(crate) fn open(&self) -> Result<Client, Failure> {
        let ClientSettings { config, credentials } = self.settings.lock().clone();
        Client::with_credentials(config, credentials)
    }
}

/// Changes a configuration. Any thread may do so at any time.
fn change(config: &HandlePtr<raft_client_config>, apply: impl FnOnce(&mut ClientSettings)) -> CallResult {
    apply(&mut config.get()?.settings.lock());
    Ok(())
}

export_to_c!(
    /// Creates a configuration with all defaults.
    ///
    /// `*config` receives the configuration, or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL or may be written to.
    fn raft_client_config_new(config: OutParam<*mut raft_client_config>) -> CallResult {
        config.require(raft_client_config::NAME)?;
        config.set_boxed(raft_client_config { settings: Mutex::default() });
        Ok(())
    }

    /// Sets the addresses of the nodes: "HOST:PORT,HOST:PORT". Some of the nodes may be down.
    ///
    /// By default, they come from the environment variable RAFT_ENDPOINTS. raft_client_config_new() reads it.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `endpoints` is NULL or a NUL-terminated
    /// string.
    fn raft_client_config_set_endpoints(
        config: HandlePtr<raft_client_config>,
        endpoints: CStrArg,
    ) -> CallResult {
        let endpoints = split_endpoints(endpoints.read(setting("the list of endpoints"))?);
        change(&config, |settings| settings.config.endpoints = endpoints)
    }

    /// Sets the default timeout of a call in milliseconds, including retries; by default 5000.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_client_config_set_timeout_ms(
        config: HandlePtr<raft_client_config>,
        timeout_ms: u32,
    ) -> CallResult {
        change(&config, |settings| settings.config.timeout = Duration::from_millis(timeout_ms.into()))
    }

    /// Sets the consistency of reads that ask for RAFT_CONSISTENCY_DEFAULT: a raft_consistency; by default
    /// linearizable.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed.
    fn raft_client_config_set_consistency(
        config: HandlePtr<raft_client_config>,
        consistency: u32,
    ) -> CallResult {
        let consistency = consistency::read(consistency)?.unwrap_or_default();
        change(&config, |settings| settings.config.consistency = consistency)
    }

    /// Enables TLS for all endpoints that do not begin with http://. `ca_path` is the file with the CA
    /// certificate that has signed the nodes' certificates, in PEM format. `cert_path` and `key_path` are the
    /// client's certificate and key for mutual TLS, or NULL if the nodes require none.
    ///
    /// By default, the paths come from the environment variables RAFT_TLS_CA, RAFT_TLS_CERT and RAFT_TLS_KEY.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; each other argument is NULL or a
    /// NUL-terminated string.
    fn raft_client_config_set_tls(
        config: HandlePtr<raft_client_config>,
        ca_path: CStrArg,
        cert_path: CStrArg,
        key_path: CStrArg,
    ) -> CallResult {
        let ca = ca_path.path("the path of the CA certificate")?;
        let identity = if cert_path.is_null() && key_path.is_null() {
            None
        } else {
            Some((cert_path.path("the path of the certificate")?, key_path.path("the path of the key")?))
        };
        change(&config, |settings| settings.credentials.tls = Some(ClientTls { ca, identity }))
    }

    /// Sets the access token, which the client sends with every request.
    ///
    /// By default, the token comes from the environment variable RAFT_TOKEN, or from the file that
    /// RAFT_TOKEN_FILE names. The address https://TOKEN@HOST:PORT also sets it.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `token` is NULL or a NUL-terminated
    /// string.
    fn raft_client_config_set_token(config: HandlePtr<raft_client_config>, token: CStrArg) -> CallResult {
        let token = token.parse("the token")?;
        change(&config, |settings| settings.credentials.token = Some(token))
    }
);

/// Frees a configuration. Clients that were opened with it are not affected. Does nothing with NULL.
///
/// Threads: any, once no other thread uses the configuration.
///
/// # Safety
/// `config` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_client_config_free(config: *mut raft_client_config) {
    // SAFETY: guaranteed by the caller.
    unsafe { free(config) }
}
