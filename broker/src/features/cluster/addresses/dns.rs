//! Name resolution for settings whose names may resolve late, slowly, or to new addresses.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// Pause between look-ups of a name that works.
pub(crate) const REFRESH_PAUSE: Duration = Duration::from_secs(5);
/// Pause between look-ups of a name that does not.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a lasting failure is logged.
const REPORT_PERIOD: Duration = Duration::from_secs(60);

/// Resolves `host:port` to at least one address. There is no timeout: a look-up cannot be
/// cancelled, so retrying sooner would pile up threads and never see a slow response.
pub(crate) async fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let found: Vec<_> = tokio::net::lookup_host(address).await?.collect();
    if found.is_empty() {
        return Err(io::Error::other("the host name has no address"));
    }
    Ok(found)
}

/// Repeated look-ups for one config key, whose failures are logged at a limited rate.
pub(crate) struct Resolver {
    key: &'static str,
    reported: Option<Instant>,
}

impl Resolver {
    pub(crate) fn new(key: &'static str) -> Resolver {
        Resolver {
            key,
            reported: None,
        }
    }

    /// Like [`look_up`]. `meanwhile` tells the operator what a failure means.
    pub(crate) async fn resolve(
        &mut self,
        address: &str,
        meanwhile: &str,
    ) -> Option<Vec<SocketAddr>> {
        let (key, found) = (self.key, look_up(address).await);
        match &found {
            Ok(_) if self.reported.take().is_some() => {
                tracing::info!("{key}: {address} resolves now");
            }
            Err(error) if self.reported.is_none_or(|at| at.elapsed() >= REPORT_PERIOD) => {
                self.reported = Some(Instant::now());
                tracing::warn!("{key}: {address} does not resolve, {meanwhile}: {error}");
            }
            _ => {}
        }
        found.ok()
    }
}
