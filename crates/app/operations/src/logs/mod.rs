//! Reads the consoles and the journals of nodes.

pub mod console;
mod entry;
pub mod journal;
pub mod steps;
