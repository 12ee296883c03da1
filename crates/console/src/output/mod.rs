//! All output of the program: data goes to stdout, everything else to stderr.

mod changes;
pub mod conditions;
pub mod events;
mod live;
pub mod log;
pub mod outcome;
pub mod printer;
pub mod table;

pub use printer::{Format, Printer};

/// Runs with more nodes show one line for all nodes with the same state.
const UNFOLDED_NODES_MAX: usize = 10;
