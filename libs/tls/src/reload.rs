//! A value that is built from files, and built again when their content changes.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use raftmq_proto::body::CertificateStatus;

use crate::Error;
use crate::failure::date;
use crate::pem::File;

const POLL_PERIOD: Duration = Duration::from_millis(500);
const DAY: Duration = Duration::from_secs(24 * 3600);
const EXPIRY_NOTICE_DAYS: i64 = 30;

/// Contents are compared rather than times: a mounted secret changes by a symbolic link.
type Contents = Vec<Result<String, Error>>;

/// Builds the value and lists its certificates, its own first.
type Build<T> = dyn Fn(&mut Vec<CertificateStatus>) -> Result<T, Error> + Send + Sync;

pub(crate) struct Reloading<T> {
    shared: Arc<Shared<T>>,
    /// Dropping it ends the thread.
    _stop: mpsc::Sender<()>,
}

struct Shared<T> {
    files: Vec<File>,
    build: Box<Build<T>>,
    value: ArcSwap<T>,
    certificates: Mutex<Vec<CertificateStatus>>,
    failure: Mutex<Option<String>>,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    pub(crate) fn new(
        files: Vec<File>,
        build: impl Fn(&mut Vec<CertificateStatus>) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        // Read first, so that a change during the build is noticed.
        let contents = files.iter().map(File::text).collect();
        let mut certificates = Vec::new();
        let shared = Arc::new(Shared {
            files,
            value: ArcSwap::from_pointee(build(&mut certificates)?),
            build: Box::new(build),
            certificates: Mutex::new(certificates),
            failure: Mutex::new(None),
        });
        let (stop, stopped) = mpsc::channel();
        if !shared.files.is_empty() {
            let weak = Arc::downgrade(&shared);
            let thread = std::thread::Builder::new().name("tls-reload".to_owned());
            thread
                .spawn(move || poll(&weak, contents, &stopped))
                .map_err(|error| Error::new(format_args!("cannot start a thread: {error}")))?;
        }
        Ok(Self {
            shared,
            _stop: stop,
        })
    }

    pub(crate) fn current(&self) -> Arc<T> {
        self.shared.value.load_full()
    }

    pub(crate) fn certificates(&self) -> Vec<CertificateStatus> {
        self.shared.certificates.lock().clone()
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.shared.warnings()
    }
}

impl<T> std::fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.shared.files.fmt(f)
    }
}

fn poll<T>(shared: &Weak<Shared<T>>, mut loaded: Contents, stopped: &mpsc::Receiver<()>) {
    let mut previous = loaded.clone();
    let mut next_warning = Instant::now();
    while stopped.recv_timeout(POLL_PERIOD) == Err(RecvTimeoutError::Timeout)
        && let Some(shared) = shared.upgrade()
    {
        let contents: Contents = shared.files.iter().map(File::text).collect();
        // Files that still change are being written: a bundle of CAs may be valid yet incomplete.
        if contents != loaded && contents == previous {
            shared.reload();
            loaded.clone_from(&contents);
            next_warning = Instant::now();
        }
        previous = contents;
        if next_warning <= Instant::now() {
            next_warning = Instant::now() + DAY;
            for warning in shared.warnings() {
                tracing::warn!("{warning}");
            }
        }
    }
}

impl<T> Shared<T> {
    fn reload(&self) {
        let mut certificates = Vec::new();
        let built = (self.build)(&mut certificates).and_then(|value| {
            // Restoring an old file by mistake must not replace a certificate that still works.
            let has_expired = |it: &&CertificateStatus| it.not_after_ms < now_ms();
            let was_expired = self
                .certificates
                .lock()
                .first()
                .filter(has_expired)
                .is_some();
            match certificates.first().filter(has_expired) {
                Some(first) if !was_expired => {
                    Err(Error::new(expiry(first, now_ms()).unwrap_or_default()))
                }
                _ => Ok(value),
            }
        });
        *self.failure.lock() = match built {
            Ok(value) => {
                self.value.store(Arc::new(value));
                *self.certificates.lock() = certificates;
                let settings: Vec<_> = self.files.iter().map(|file| file.setting).collect();
                tracing::info!(settings = settings.join(", "), "TLS certificates reloaded");
                None
            }
            Err(error) => Some(format!(
                "TLS reload failed, the previous certificates stay in use: {error}"
            )),
        };
    }

    fn warnings(&self) -> Vec<String> {
        let failure = self.failure.lock().clone();
        let certificates = self.certificates.lock();
        let expiries = certificates.iter().filter_map(|it| expiry(it, now_ms()));
        failure.into_iter().chain(expiries).collect()
    }
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |it| i64::try_from(it.as_millis()).unwrap_or(i64::MAX))
}

fn expiry(certificate: &CertificateStatus, now_ms: i64) -> Option<String> {
    let left_ms = certificate.not_after_ms - now_ms;
    let verb = if left_ms < 0 { "expired" } else { "expires" };
    (left_ms / 1000 < EXPIRY_NOTICE_DAYS * DAY.as_secs().cast_signed()).then(|| {
        format!(
            "{}: the certificate '{}' {verb} at {}; replace the file, no restart is needed",
            certificate.setting,
            certificate.subject,
            date(certificate.not_after_ms / 1000)
        )
    })
}
