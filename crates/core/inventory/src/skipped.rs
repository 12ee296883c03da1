//! Describes entries of inventories and tables that are not used. A reader reports each one, since a machine that is
//! missing from its list is removed from the cluster.

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// The file, with the line if it is known.
    pub place: String,
    /// The name under `ignore` by which users say that the entry does not matter.
    pub name: String,
    pub message: String,
    pub fix: &'static str,
    /// Whether the entry is malformed, and may hide machines or their addresses. Others may be left out on purpose.
    pub is_error: bool,
}

impl Skipped {
    pub(crate) fn error(place: &str, name: &str, message: String, fix: &'static str) -> Self {
        Self { place: place.to_owned(), name: name.to_owned(), message, fix, is_error: true }
    }

    pub(crate) fn warning(place: &str, name: &str, message: String, fix: &'static str) -> Self {
        Self { is_error: false, ..Self::error(place, name, message, fix) }
    }
}
