//! What a health check asks, and how it can fail.

/// The question of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// `/readyz`: whether the server is fully working.
    Ready,
    /// `/availz`: whether a load balancer should keep its clients here.
    Available,
    /// `/leaderz`: whether a virtual IP that follows the leader belongs here.
    Leads,
}

/// The broker groups that a check is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope<'a> {
    /// Every group of the process has to pass.
    All,
    /// `?any`: one group has to pass.
    Any,
    /// `?group=NAME`.
    Group(&'a str),
}

impl<'a> Scope<'a> {
    /// Other parameters are ignored, as monitors add their own to defeat caches.
    pub(crate) fn of(query: &'a str) -> Self {
        let scope = |parameter: &'a str| match parameter.split_once('=') {
            Some(("group", name)) => Some(Scope::Group(name)),
            None if parameter == "any" => Some(Scope::Any),
            _ => None,
        };
        query.split('&').find_map(scope).unwrap_or(Scope::All)
    }
}

/// Why a check does not pass, in one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckError {
    /// The server is not in the state that was asked for.
    Failed(String),
    /// The server has no such group or check.
    NotFound(String),
}
