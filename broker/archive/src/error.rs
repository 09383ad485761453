//! Why the archive cannot be read or written.

/// The result of everything in this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Its text never contains a credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bucket has responded that an object does not exist.
    #[error("archive object {0} is missing")]
    Missing(String),
    /// An object does not have the expected content.
    #[error("archive object {object} is corrupt: {what}")]
    Corrupt {
        /// Its name.
        object: String,
        /// What is wrong.
        what: String,
    },
    /// A request failed. A write may have taken effect, or may still do so.
    #[error("the request for archive object {object} failed: {cause}")]
    Bucket {
        /// The object or prefix.
        object: String,
        /// What the bucket or the network reported.
        cause: String,
    },
    /// This member's settings do not lead to the group's archive.
    #[error("{0}")]
    Unusable(String),
    /// Fetches in flight fill the cache.
    #[error("the archive cache is full of in-flight fetches (archiveCacheBytes); try again")]
    Busy,
    /// Reading the local store failed.
    #[error("{0}")]
    Store(String),
    /// The group has not applied a step, and never will.
    #[error("the archive's metadata update was rejected: {0}")]
    Rejected(String),
    /// The leadership is over. The outcome of its last step is unknown.
    #[error("this member is no longer the leader")]
    Deposed,
}

impl Error {
    /// See [`Error::Corrupt`].
    pub fn corrupt(object: &str, what: impl ToString) -> Error {
        Error::Corrupt {
            object: object.to_owned(),
            what: what.to_string(),
        }
    }
}

impl From<raftmq_store::Error> for Error {
    fn from(error: raftmq_store::Error) -> Error {
        Error::Store(error.to_string())
    }
}
