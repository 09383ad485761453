//! The keys of authentication and authorization.

use super::ConfigError;
use super::environment::Environment;
use super::values::Values;

/// The settings of authentication and authorization.
#[derive(Debug, Clone)]
pub struct AccessConfig {}

pub(super) fn access(_: &mut Values, _: &Environment) -> Result<AccessConfig, ConfigError> {
    Ok(AccessConfig {})
}
