//! Documents about clusters that both commands and the controller print.

pub mod list;

muster_console::documents! {
    /// Those whose types belong to this crate.
    pub const DOCUMENTS:
    "ls" => list::Document,
}
