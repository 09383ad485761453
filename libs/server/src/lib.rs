//! What a server tells its operators: a log, and over HTTP `/metrics` in Prometheus' text format, `/healthz` and `/readyz`. Also how it
//! reads and changes its [`config`] file.
//!
//! A process keeps plain counters and writes them into a [`Page`] at every scrape. There is no registry of metrics: the
//! figures of a deleted topic disappear by themselves, and to count something costs one plain counter.

mod check;
pub mod config;
mod http;
mod log;
mod page;
mod replace_file;

pub use check::{Check, CheckError, Scope};
pub use http::{Exporter, Source};
pub use log::{WorkerGuard, log_filter, start_log};
pub use page::{Distribution, Number, Page};
pub use replace_file::replace_file;
