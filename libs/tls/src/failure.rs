//! Explains failed handshakes in the log, at a limited rate.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::{self, AlertDescription as Alert, CertificateError};
use x509_parser::time::ASN1Time;

const WINDOW: Duration = Duration::from_secs(10);
const LINES_MAX: usize = 16;

/// The settings that the messages about one kind of link name.
#[derive(Debug)]
pub(crate) struct Names {
    pub(crate) mode: &'static str,
    pub(crate) certificate: &'static str,
    pub(crate) trust: &'static str,
}

/// Logs each event once per host in 10 s, so that one noisy peer does not hide another.
#[derive(Debug)]
pub(crate) struct Failures {
    names: Names,
    window: Mutex<(Instant, HashSet<(IpAddr, &'static str)>)>,
}

impl Failures {
    pub(crate) fn new(names: Names) -> Self {
        let window = Mutex::new((Instant::now(), HashSet::new()));
        Self { names, window }
    }

    fn log(&self, peer: SocketAddr, event: &'static str, cause: &str) {
        let mut window = self.window.lock();
        if window.0.elapsed() >= WINDOW {
            *window = (Instant::now(), HashSet::new());
        }
        let is_due = window.1.len() < LINES_MAX && window.1.insert((peer.ip(), event));
        drop(window);
        if is_due {
            tracing::warn!(%peer, "{event}: {cause}");
        }
    }

    /// A connection that the mode does not allow.
    pub(crate) fn wrong_mode(&self, peer: SocketAddr, is_tls: bool) -> io::Error {
        let (event, mode) = match is_tls {
            true => ("TLS connection rejected", "disabled"),
            false => ("connection without TLS rejected", "enforcing"),
        };
        let cause = format!("{} is {mode}", self.names.mode);
        self.log(peer, event, &cause);
        io::Error::new(io::ErrorKind::PermissionDenied, cause)
    }

    pub(crate) fn incoming(&self, peer: SocketAddr, error: &io::Error) -> io::Error {
        let cause = self.explain(error).unwrap_or_else(|| error.to_string());
        self.log(peer, "incoming TLS handshake failed", &cause);
        io::Error::new(error.kind(), cause)
    }

    pub(crate) fn outgoing(&self, peer: SocketAddr, error: &io::Error) -> io::Error {
        let cause = self.explain(error).unwrap_or_else(|| match error.kind() {
            io::ErrorKind::TimedOut => error.to_string(),
            _ => format!("{error}; the peer may have TLS disabled"),
        });
        self.log(peer, "outgoing TLS handshake failed", &cause);
        io::Error::new(error.kind(), format!("TLS handshake failed: {cause}"))
    }

    /// Explains what concerns certificates.
    pub(crate) fn explain(&self, error: &io::Error) -> Option<String> {
        let Names {
            certificate, trust, ..
        } = self.names;
        let at = |time: &UnixTime| date(time.as_secs().cast_signed());
        let rejected = |why| format!("the peer rejected the certificate of {certificate}: {why}");
        Some(match error.get_ref()?.downcast_ref()? {
            rustls::Error::InvalidCertificate(cause) => match cause {
                CertificateError::ExpiredContext { time, not_after } => format!(
                    "the peer's certificate expired at {}; the local time is {}",
                    at(not_after),
                    at(time)
                ),
                CertificateError::NotValidYetContext { time, not_before } => format!(
                    "the peer's certificate is not valid before {}; the local time is {}",
                    at(not_before),
                    at(time)
                ),
                CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                    format!("the peer's certificate is not signed by a CA in {trust}")
                }
                other => format!("the peer's certificate is rejected: {other}"),
            },
            rustls::Error::NoCertificatesPresented => "the peer sent no certificate".to_owned(),
            rustls::Error::AlertReceived(alert) => match alert {
                Alert::CertificateRequired => {
                    format!("the peer requires a certificate: set {certificate}")
                }
                Alert::CertificateExpired => rejected("it has expired by the peer's clock"),
                Alert::UnknownCA | Alert::DecryptError => rejected("it does not trust the CA"),
                Alert::BadCertificate
                | Alert::CertificateUnknown
                | Alert::UnsupportedCertificate => rejected("see the peer's log"),
                _ => return None,
            },
            _ => return None,
        })
    }
}

pub(crate) fn date(unix_seconds: i64) -> String {
    let time = ASN1Time::from_timestamp(unix_seconds);
    time.map_or_else(|_| unix_seconds.to_string(), |time| time.to_string())
}
