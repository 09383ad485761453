//! Generates CAs and certificates. All keys are ECDSA P-256, which every TLS implementation has.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _,
};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

use crate::{Error, pem, suites};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Certificates are valid from this long ago, for peers whose clock is slow.
const BACKDATE: Duration = DAY;
const AUTHORITY_VALID: Duration = DAY.saturating_mul(20 * 365);
const VALID_MAX: Duration = DAY.saturating_mul(100 * 365);

/// A certificate and its key. `Debug` hides the key.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub cert_pem: String,
    /// The key, as unencrypted PKCS#8.
    pub key_pem: String,
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").finish_non_exhaustive()
    }
}

/// A CA with its key.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: Issued,
}

impl Authority {
    /// A new CA, valid for 20 years.
    ///
    /// # Errors
    /// The system has no randomness.
    pub fn new(name: &str) -> Result<Self, Error> {
        let mut parameters = parameters(name, &[], AUTHORITY_VALID)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let pem = Issued {
            cert_pem: parameters.self_signed(&key).map_err(Error::new)?.pem(),
            key_pem: key.serialize_pem(),
        };
        let issuer = Issuer::new(parameters, key);
        Ok(Self { issuer, pem })
    }

    /// An existing CA.
    ///
    /// # Errors
    /// The certificate or the key is invalid, or they do not match.
    pub fn load(cert_pem: &str, key_pem: &str) -> Result<Self, Error> {
        let pem = Issued {
            cert_pem: pem::normalize(cert_pem.as_bytes()),
            key_pem: pem::normalize(key_pem.as_bytes()),
        };
        let key = KeyPair::from_pem(&pem.key_pem).map_err(|_quotes| {
            Error::new("the CA's key is not an unencrypted PKCS#8 key in PEM")
        })?;
        let der = CertificateDer::from_pem_slice(pem.cert_pem.as_bytes());
        let der = der.map_err(|_quotes| Error::new("the CA's certificate is not valid PEM"))?;
        let certificate = pem::parse(&der).filter(|certificate| certificate.is_ca());
        let certificate = certificate.ok_or_else(|| Error::new("the certificate is not a CA"))?;
        if certificate.public_key().raw != key.subject_public_key_info() {
            return Err(Error::new("the CA's key does not match its certificate"));
        }
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(Error::new)?;
        Ok(Self { issuer, pem })
    }

    /// The CA's own certificate and key.
    pub fn pem(&self) -> Issued {
        self.pem.clone()
    }

    /// A certificate for servers and clients that names `hosts`, which are DNS names or IP
    /// addresses. With a `valid` of zero it has expired already.
    ///
    /// # Errors
    /// A host is not ASCII.
    pub fn issue(&self, subject: &str, hosts: &[&str], valid: Duration) -> Result<Issued, Error> {
        let mut parameters = parameters(subject, hosts, valid)?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = new_key()?;
        let certificate = parameters.signed_by(&key, &self.issuer);
        Ok(Issued {
            cert_pem: certificate.map_err(Error::new)?.pem(),
            key_pem: key.serialize_pem(),
        })
    }
}

fn new_key() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(Error::new)
}

fn parameters(subject: &str, hosts: &[&str], valid: Duration) -> Result<CertificateParams, Error> {
    let hosts = hosts.iter().map(|host| host.trim_matches(['[', ']']));
    let hosts: Vec<String> = hosts.map(str::to_owned).collect();
    let mut parameters = CertificateParams::new(hosts).map_err(Error::new)?;
    parameters.distinguished_name = DistinguishedName::new();
    (parameters.distinguished_name).push(DnType::CommonName, subject);
    let now = SystemTime::now();
    parameters.not_before = (now - BACKDATE).into();
    // The last second is part of the validity.
    parameters.not_after = (now + valid.min(VALID_MAX) - Duration::from_secs(1)).into();
    Ok(parameters)
}

/// The certificate of the test mode.
pub(crate) fn self_signed() -> Result<CertifiedKey, Error> {
    let (pair, parameters) = (
        new_key()?,
        parameters("localhost", &["localhost"], AUTHORITY_VALID)?,
    );
    let certificate = parameters.self_signed(&pair).map_err(Error::new)?;
    let key = PrivatePkcs8KeyDer::from(pair.serialize_der());
    let key = suites::ring().key_provider.load_private_key(key.into());
    let chain = vec![certificate.der().clone()];
    Ok(CertifiedKey::new(chain, key.map_err(Error::new)?))
}
