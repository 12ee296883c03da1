//! Defines the data with which each kind takes part in the contract test.

/// What the contract needs to know about a kind. Shell commands run in the node's root.
pub(in crate::apply) struct Sample {
    /// A document and its edit, as the entries of a YAML mapping. Keys of `muster` come last, without that key. A shell
    /// expands a text that has `$(`.
    pub(in crate::apply) documents: [&'static str; 2],
    /// Creates what the step needs.
    pub(in crate::apply) setup: &'static str,
    /// Gives the host its own version of the thing.
    pub(in crate::apply) existing: &'static str,
    /// Changes the result of the second document. Empty if the step runs once, whatever becomes of its result.
    pub(in crate::apply) by_hand: &'static str,
    /// Prints the result.
    pub(in crate::apply) probe: &'static str,
    /// The words that it prints after each document.
    pub(in crate::apply) shows: [&'static str; 2],
    /// What may be listed as kept after the removal. All else must be as before.
    pub(in crate::apply) kept: &'static [&'static str],
}
