//! Verifies the peer's certificate, on either side of a connection.
//!
//! webpki decides, except for two cases that Java accepts and webpki cannot parse or rejects:
//! X.509 version 1, which RocketMQ's TLS guide produces, and a certificate that is itself trusted.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::body::CertificateStatus;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    self, CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore,
    SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use crate::pem::{self, File};
use crate::{Error, suites};

type Verdict<T> = Result<T, rustls::Error>;

/// The CAs of one file.
#[derive(Debug)]
pub(crate) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    pub(crate) fn load(file: &File, found: &mut Vec<CertificateStatus>) -> Result<Self, Error> {
        let certificates = file.certificates(found)?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            let added = roots.add(certificate.clone());
            added.map_err(|error| file.error(format_args!("is not usable as a CA: {error}")))?;
        }
        let roots = Arc::new(roots);
        let provider = Arc::new(suites::ring());
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider);
        Ok(Self {
            certificates,
            roots,
            clients: clients.build().map_err(|error| file.error(error))?,
        })
    }

    /// Whether `other` is one of these CAs, or is signed by one.
    pub(crate) fn covers(&self, other: &CertificateDer<'_>) -> bool {
        let mut cas = self.certificates.iter().filter_map(pem::parse);
        pem::parse(other).is_some_and(|other| {
            cas.any(|ca| ca.public_key().raw == other.public_key().raw || has_signed(&ca, &other))
        })
    }

    /// Decides about the two exceptions; `None` leaves the decision to webpki.
    fn exception(&self, der: &CertificateDer<'_>, now: UnixTime) -> Option<Verdict<()>> {
        let leaf = pem::parse(der)?;
        if !self.certificates.contains(der) {
            if leaf.version() != X509Version::V1 {
                return None;
            }
            // Only directly below a CA without constraints, as no path is built here.
            let is_issuer = |ca: X509Certificate<'_>| {
                matches!(ca.name_constraints(), Ok(None)) && has_signed(&ca, &leaf)
            };
            let mut cas = self.certificates.iter().filter_map(pem::parse);
            let is_weak = [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA]
                .contains(&leaf.signature_algorithm.algorithm);
            if is_weak || !cas.any(is_issuer) {
                return Some(Err(CertificateError::UnknownIssuer.into()));
            }
        }
        let validity = leaf.validity();
        let (time, not_before, not_after) =
            (now, unix(validity.not_before), unix(validity.not_after));
        Some(if time < not_before {
            Err(CertificateError::NotValidYetContext { time, not_before }.into())
        } else if time > not_after {
            Err(CertificateError::ExpiredContext { time, not_after }.into())
        } else {
            Ok(())
        })
    }
}

fn has_signed(ca: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    ca.subject().as_raw() == certificate.issuer().as_raw()
        && certificate.verify_signature(Some(ca.public_key())).is_ok()
}

fn unix(time: ASN1Time) -> UnixTime {
    let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

#[derive(Debug)]
pub(crate) struct Verifier {
    /// `None` accepts any certificate whose key the peer holds.
    pub(crate) trust: Option<Trust>,
    /// Whether a server's certificate has to name the host.
    pub(crate) verify_host: bool,
    /// Whether a client has to send a certificate.
    pub(crate) is_mandatory: bool,
    /// Accepts certificates that are not valid yet, so that a slow clock cannot isolate a member.
    pub(crate) tolerates_slow_clock: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(crate) fn new(trust: Option<Trust>) -> Self {
        Self {
            trust,
            verify_host: false,
            is_mandatory: true,
            tolerates_slow_clock: false,
            algorithms: suites::ring().signature_verification_algorithms,
        }
    }

    fn time(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> UnixTime {
        if !self.tolerates_slow_clock {
            return now;
        }
        let chain = rest.iter().chain([leaf]).filter_map(pem::parse);
        let starts = chain.map(|certificate| unix(certificate.validity().not_before));
        starts.fold(now, UnixTime::max)
    }

    /// The chain of a server, without its name.
    pub(crate) fn server_chain(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verdict<()> {
        let Some(trust) = &self.trust else {
            return Ok(());
        };
        let now = self.time(leaf, rest, now);
        trust.exception(leaf, now).unwrap_or_else(|| {
            let (leaf, all) = (ParsedCertificate::try_from(leaf)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&leaf, &trust.roots, rest, now, all)
        })
    }

    pub(crate) fn client_chain(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verdict<()> {
        let Some(trust) = &self.trust else {
            return Ok(());
        };
        let now = self.time(leaf, rest, now);
        let by_webpki = || trust.clients.verify_client_cert(leaf, rest, now).map(drop);
        trust.exception(leaf, now).unwrap_or_else(by_webpki)
    }
}

fn version_1<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    pem::parse(der).filter(|it| it.version() == X509Version::V1)
}

/// The methods that both of rustls's traits have.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Verdict<HandshakeSignatureValid> {
            let Some(leaf) = version_1(der) else {
                return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
            };
            let key = &leaf.public_key().subject_public_key.data;
            let is_valid = (self.algorithms.mapping.iter())
                .filter(|(scheme, _)| *scheme == signed.scheme)
                .flat_map(|(_, algorithms)| *algorithms)
                .any(|it| {
                    it.verify_signature(key, message, signed.signature())
                        .is_ok()
                });
            match is_valid {
                true => Ok(HandshakeSignatureValid::assertion()),
                false => Err(CertificateError::BadSignature.into()),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Verdict<HandshakeSignatureValid> {
            let Some(leaf) = version_1(der) else {
                return crypto::verify_tls13_signature(message, der, signed, &self.algorithms);
            };
            let key = leaf.public_key().raw.into();
            crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Verdict<ServerCertVerified> {
        self.server_chain(leaf, rest, now)?;
        if self.verify_host {
            if version_1(leaf).is_some() {
                return Err(CertificateError::NotValidForName.into());
            }
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    /// Without hints, Java sends its certificate whoever issued it, so the log can name the cause.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verdict<ClientCertVerified> {
        self.client_chain(leaf, rest, now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}
