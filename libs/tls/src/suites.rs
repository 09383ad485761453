//! Protocol versions and cipher suites, and the rustls configurations that use them.

use std::sync::Arc;

use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
};

use crate::verify::Verifier;
use crate::{Error, pem};

#[allow(
    deprecated,
    reason = "the alternative provider needs a large C library"
)]
pub(crate) fn ring() -> CryptoProvider {
    crypto::ring::default_provider()
}

#[derive(Clone, Debug)]
pub(crate) struct Suites {
    versions: Vec<&'static SupportedProtocolVersion>,
    ciphers: Vec<SupportedCipherSuite>,
}

impl Default for Suites {
    fn default() -> Self {
        let mut ciphers = ring().cipher_suites;
        // The fastest one first, as every replicated byte is encrypted twice.
        ciphers.sort_by_key(|suite| !name_of(suite).contains("AES_128"));
        let versions = vec![&TLS13, &TLS12];
        Self { versions, ciphers }
    }
}

/// The name that IANA and Java use.
fn name_of(suite: &SupportedCipherSuite) -> String {
    let name = suite.suite().as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

impl Suites {
    /// Applies `tls.protocols` and `tls.ciphers`. They can only narrow the defaults.
    pub(crate) fn new(
        protocols: Option<&str>,
        ciphers: Option<&str>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let mut suites = Self::default();
        if let Some(list) = protocols {
            let version = |it: &&SupportedProtocolVersion| {
                (it.version.as_str().unwrap_or_default()).replace('_', ".")
            };
            narrow(
                "tls.protocols",
                list,
                &mut suites.versions,
                version,
                warnings,
            )?;
            (suites.ciphers).retain(|suite| suites.versions.contains(&suite.version()));
        }
        if let Some(list) = ciphers {
            narrow("tls.ciphers", list, &mut suites.ciphers, name_of, warnings)?;
        }
        Ok(suites)
    }

    fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = ring();
        provider.cipher_suites.clone_from(&self.ciphers);
        Arc::new(provider)
    }

    /// Without `clients`, no certificate is requested.
    pub(crate) fn server(
        &self,
        key: CertifiedKey,
        clients: Option<Arc<Verifier>>,
    ) -> Result<ServerConfig, Error> {
        let builder = ServerConfig::builder_with_provider(self.provider())
            .with_protocol_versions(&self.versions)
            .map_err(Error::new)?;
        let builder = match clients {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(pem::resolver(key));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    pub(crate) fn client(
        &self,
        key: Option<CertifiedKey>,
        servers: Arc<Verifier>,
    ) -> Result<ClientConfig, Error> {
        let builder = ClientConfig::builder_with_provider(self.provider())
            .with_protocol_versions(&self.versions)
            .map_err(Error::new)?
            .dangerous()
            .with_custom_certificate_verifier(servers);
        let mut config = match key {
            Some(key) => builder.with_client_cert_resolver(pem::resolver(key)),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

fn narrow<T>(
    setting: &'static str,
    list: &str,
    items: &mut Vec<T>,
    name: impl Fn(&T) -> String,
    warnings: &mut Vec<String>,
) -> Result<(), Error> {
    let supported: Vec<String> = items.iter().map(&name).collect();
    let listed = list.split(',').map(str::trim).filter(|it| !it.is_empty());
    let (known, unknown): (Vec<&str>, Vec<&str>) =
        listed.partition(|it| supported.iter().any(|name| name.eq_ignore_ascii_case(it)));
    if known.is_empty() {
        let supported = supported.join(", ");
        return Err(Error::of(
            setting,
            format_args!("= '{list}' contains none of: {supported}"),
        ));
    }
    if !unknown.is_empty() {
        let unknown = unknown.join(", ");
        warnings.push(format!("{setting}: not supported, and ignored: {unknown}"));
    }
    items.retain(|item| known.iter().any(|it| name(item).eq_ignore_ascii_case(it)));
    Ok(())
}
