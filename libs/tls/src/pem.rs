//! Certificates and keys in PEM files.

use std::fmt::Display;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use raftmq_proto::body::CertificateStatus;
use raftmq_proto::properties_file::{clean_value, trim_blanks};
use raftmq_proto::signature::Secret;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::certificate::X509Certificate;

use crate::encrypted::{Failure, decrypt};
use crate::{Error, suites};

/// Several times a bundle of all public CAs.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Reads a regular file of bounded size. Opening a pipe could block for ever.
pub(crate) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1);
    if file.read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("larger than 1 MiB"));
    }
    Ok(bytes)
}

/// A PEM file, and the setting that names it.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) setting: &'static str,
    pub(crate) path: PathBuf,
}

impl File {
    pub(crate) fn new(setting: &'static str, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self { setting, path }
    }

    pub(crate) fn error(&self, cause: impl Display) -> Error {
        let path = self.path.display();
        Error::of(self.setting, format_args!("= '{path}': {cause}"))
    }

    pub(crate) fn text(&self) -> Result<String, Error> {
        let bytes = read_file(&self.path);
        let bytes = bytes.map_err(|error| self.error(format_args!("cannot be read: {error}")))?;
        Ok(normalize(&bytes))
    }

    /// At least one certificate. Appends the status of each to `found`.
    pub(crate) fn certificates(
        &self,
        found: &mut Vec<CertificateStatus>,
    ) -> Result<Vec<CertificateDer<'static>>, Error> {
        let text = self.text()?;
        // The parser's errors quote the file, which may hold a key.
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let chain = chain.map_err(|_quotes| self.error("is truncated or is not valid PEM"))?;
        if chain.is_empty() {
            return Err(self.error("has no certificate: expected -----BEGIN CERTIFICATE-----"));
        }
        for (der, number) in chain.iter().zip(1..) {
            let invalid = || self.error(format_args!("certificate {number} is not valid X.509"));
            let certificate = parse(der).ok_or_else(invalid)?;
            found.push(CertificateStatus {
                not_after_ms: certificate.validity().not_after.timestamp() * 1000,
                setting: self.setting.to_owned(),
                subject: certificate.subject().to_string(),
            });
        }
        Ok(chain)
    }

    fn key(&self, password: Option<&Password>) -> Result<PrivateKeyDer<'static>, Error> {
        let text = self.text()?;
        if let Some((_, rest)) = text.split_once("-----BEGIN ENCRYPTED PRIVATE KEY-----") {
            return self.encrypted_key(rest, password);
        }
        if text.contains("4,ENCRYPTED") {
            return Err(self.unsupported_key("the key is encrypted, but is not in PKCS#8"));
        }
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_quotes| {
            self.error("has no complete private key: expected -----BEGIN PRIVATE KEY-----")
        })
    }

    /// `rest` is what follows the key's first line.
    fn encrypted_key(
        &self,
        rest: &str,
        password: Option<&Password>,
    ) -> Result<PrivateKeyDer<'static>, Error> {
        let Some(Password { setting, secret }) = password else {
            return Err(
                self.unsupported_key("the key is encrypted, which this setting does not support")
            );
        };
        let written = secret.as_ref().map_or("", Secret::expose);
        let info = rest.split_once("-----END");
        let info = info.and_then(|(body, _)| BASE64_STANDARD.decode(body.replace('\n', "")).ok());
        let key = info.ok_or(Failure::Malformed).and_then(|info| {
            // What looks like quotes or a comment in a config file may be part of the password.
            decrypt(&info, clean_value(written))
                .or_else(|_| decrypt(&info, trim_blanks(written)))
                .or_else(|_| decrypt(&info, written))
        });
        match key {
            Ok(key) => Ok(PrivateKeyDer::Pkcs8(key.into())),
            Err(Failure::Malformed) => Err(self.error("the encrypted key is truncated or corrupt")),
            Err(Failure::Unsupported(oid)) => Err(self.unsupported_key(format_args!(
                "the key's encryption (scheme {oid}) is not supported"
            ))),
            Err(Failure::WrongPassword) => Err(self.error(match secret {
                Some(_) => format!("{setting} does not decrypt the key"),
                None => format!("the key is encrypted, and {setting} is not set"),
            })),
        }
    }

    fn unsupported_key(&self, why: impl Display) -> Error {
        self.error(format_args!(
            "{why}; convert it with: umask 077; \
             openssl pkey -provider legacy -provider default -in {} -out plain.key",
            self.path.display()
        ))
    }
}

/// The password of a key as it was written, and the setting that holds it.
#[derive(Clone, Debug)]
pub(crate) struct Password {
    pub(crate) setting: &'static str,
    pub(crate) secret: Option<Secret>,
}

/// PEM is ASCII. Dropping all else removes byte order marks, also those between concatenated
/// files, and decodes UTF-16.
pub(crate) fn normalize(bytes: &[u8]) -> String {
    let ascii = bytes.iter().filter(|byte| matches!(byte, 1..=127));
    let text: String = ascii.copied().map(char::from).collect();
    let text = text.replace("-----BEGIN", "\n-----BEGIN");
    let lines = text.split(['\r', '\n']).map(str::trim);
    let lines = lines.filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

pub(crate) fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    let (rest, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(certificate)
}

/// The files of a certificate chain and its key.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) chain: File,
    pub(crate) key: File,
    /// `None` if there is no setting for one.
    pub(crate) password: Option<Password>,
}

impl Identity {
    pub(crate) fn files(&self) -> [&File; 2] {
        [&self.chain, &self.key]
    }

    /// Compares the keys itself, because rustls cannot parse X.509 version 1.
    pub(crate) fn load(&self, found: &mut Vec<CertificateStatus>) -> Result<CertifiedKey, Error> {
        let chain = self.chain.certificates(found)?;
        let key = self.key.key(self.password.as_ref())?;
        let key = suites::ring()
            .key_provider
            .load_private_key(key)
            .map_err(|_vague| {
                let supported = "RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519";
                self.key.error(format_args!("the key is not {supported}"))
            })?;
        let is_pair = (chain.first().and_then(parse).zip(key.public_key()))
            .is_some_and(|(leaf, public)| leaf.public_key().raw == public.as_ref());
        if !is_pair {
            return Err(self.key.error(format_args!(
                "the key does not match the first certificate in {}",
                self.chain.path.display()
            )));
        }
        Ok(CertifiedKey::new(chain, key))
    }
}

pub(crate) fn resolver(key: CertifiedKey) -> Arc<SingleCertAndKey> {
    Arc::new(key.into())
}
