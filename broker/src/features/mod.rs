//! What requests do. Imports run down this list: `admin`, `messaging`, `clients`, `security`,
//! `cluster`.

pub(crate) mod admin;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod messaging;
pub(crate) mod security;
