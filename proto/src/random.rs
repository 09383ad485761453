//! Random numbers for IDs and jitter.

/// A random number from the operating system.
///
/// # Panics
/// If the system has no source of randomness, as `HashMap::new` does.
#[must_use]
pub fn random() -> u64 {
    getrandom::u64().expect("the operating system provides random numbers")
}
