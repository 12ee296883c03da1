//! Translates errors of the databases into those of the store.

use muster_sql::DAMAGED;
use muster_store::StoreError;

/// An error inside one request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error(transparent)]
    Sql(#[from] muster_sql::Error),
    #[error("{DAMAGED}")]
    Json(#[from] serde_json::Error),
    #[error("the number {0} is out of range for the state")]
    Number(i128),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<rusqlite::Error> for Fault {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sql(error.into())
    }
}

impl Fault {
    pub(crate) fn during(self, operation: &'static str) -> StoreError {
        match self {
            Self::Store(error) => error,
            Self::Sql(error) => error.during(operation),
            other => StoreError::Io { operation, source: Box::new(other) },
        }
    }
}
