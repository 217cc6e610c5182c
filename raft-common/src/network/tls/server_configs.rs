//! Chooses the configuration for an incoming handshake.
//!
//! A caller sends a key share for the key exchange group that it prefers. rustls ranks the groups itself, and
//! would ask nearly every caller for a P-384 share instead. That costs a round trip and milliseconds of CPU
//! time, outside the `HandshakeQueue`. So each group has its own configuration.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::ClientHello;

/// For each group, one configuration that prefers HTTP/1.1 in ALPN, and one that prefers HTTP/2.
#[derive(Debug)]
pub(super) struct ServerConfigs(Vec<[Arc<ServerConfig>; 2]>);

impl ServerConfigs {
    pub(super) fn new(
        provider: &CryptoProvider,
        build: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, rustls::Error>,
    ) -> Result<ServerConfigs, rustls::Error> {
        let configs = provider.kx_groups.iter().map(|group| {
            let mut config = build(Arc::new(CryptoProvider { kx_groups: vec![*group], ..provider.clone() }))?;
            Ok([["http/1.1", "h2"], ["h2", "http/1.1"]].map(|protocols| {
                config.alpn_protocols = protocols.map(Vec::from).into();
                Arc::new(config.clone())
            }))
        });
        configs.collect::<Result<_, _>>().map(ServerConfigs)
    }

    pub(super) fn select(&self, hello: &ClientHello<'_>, prefers_http2: bool) -> Arc<ServerConfig> {
        let preferred = hello.named_groups().unwrap_or_default().iter().find_map(|group| {
            self.0.iter().find(|[config, _]| config.crypto_provider().kx_groups[0].name() == *group)
        });
        // Without a common group, any configuration sends the alert.
        Arc::clone(&preferred.unwrap_or(&self.0[0])[usize::from(prefers_http2)])
    }
}
