//! The keys of TLS.

use super::ConfigError;
use super::environment::Environment;
use super::values::Values;

/// The settings of TLS.
#[derive(Debug, Clone)]
pub struct TlsConfig {}

pub(super) fn tls(_: &mut Values, _: &Environment) -> Result<TlsConfig, ConfigError> {
    Ok(TlsConfig {})
}
