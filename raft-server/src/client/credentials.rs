//! The access token and the TLS files with which a command connects.

use std::path::PathBuf;

use clap::Args;
use raft_common::system::setting_text::{trim_setting, variable};
use raft_node::client::{ClientTls, Credentials, Token};

use crate::failure::Failure;
use crate::path_expansion;

/// Where a command finds its credentials.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct CredentialArgs {
    /// The file with the access token, if the nodes require one [env: RAFT_TOKEN_FILE, or RAFT_TOKEN with the
    /// token itself]
    #[arg(long, global = true, value_name = "FILE", value_parser = path_expansion::value_parser())]
    token_file: Option<PathBuf>,
    /// Always rejected: other users of the host can read the arguments of a command.
    // The parser discards the secret.
    #[arg(long, global = true, hide = true, num_args = 0..=1, value_name = "TOKEN",
          value_parser = |_: &str| Ok::<(), !>(()))]
    token: Option<Option<()>>,
    /// Connect with TLS, and trust this CA certificate [env: RAFT_TLS_CA]
    #[arg(long, global = true, value_name = "FILE", value_parser = path_expansion::value_parser())]
    tls_ca: Option<PathBuf>,
    /// The client certificate, if the nodes require one [env: RAFT_TLS_CERT]
    #[arg(long, global = true, value_name = "FILE", value_parser = path_expansion::value_parser())]
    tls_cert: Option<PathBuf>,
    /// The client certificate's private key [env: RAFT_TLS_KEY]
    #[arg(long, global = true, value_name = "FILE", value_parser = path_expansion::value_parser())]
    tls_key: Option<PathBuf>,
}

impl CredentialArgs {
    /// Returns the credentials from the flags, or else from the environment.
    ///
    /// # Errors
    /// When there is no valid token where there should be one.
    pub(crate) fn load(&self) -> Result<Credentials, Failure> {
        if self.token.is_some() {
            return Err(Failure::usage(
                "other users of this host can read the arguments of a command: write the token into a file \
                 and give --token-file FILE, or set RAFT_TOKEN",
            ));
        }
        let token = match &self.token_file {
            Some(path) => Token::from_file(path).map(Some),
            None => Token::from_environment(),
        };
        Ok(Credentials { token: token.map_err(Failure::usage)?, tls: self.tls()? })
    }

    /// Each flag overrides its variable. Without flags, the client itself reads the variables.
    fn tls(&self) -> Result<Option<ClientTls>, Failure> {
        if self.tls_ca.is_none() && self.tls_cert.is_none() && self.tls_key.is_none() {
            return Ok(None);
        }
        let file = |flag: &Option<PathBuf>, name| {
            let path = flag.clone().or_else(|| Some(trim_setting(variable(name)?.to_str()?).into()));
            path.filter(|path| !path.as_os_str().is_empty())
        };
        let cert = file(&self.tls_cert, "RAFT_TLS_CERT");
        let key = file(&self.tls_key, "RAFT_TLS_KEY");
        if cert.is_some() != key.is_some() {
            return Err(Failure::usage("a client certificate needs both --tls-cert and --tls-key"));
        }
        let ca = file(&self.tls_ca, "RAFT_TLS_CA")
            .ok_or_else(|| Failure::usage("TLS needs a CA certificate: give --tls-ca, or set RAFT_TLS_CA"))?;
        Ok(Some(ClientTls { ca, identity: cert.zip(key) }))
    }
}
