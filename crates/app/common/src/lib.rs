//! What all operations share: errors with hints and exit codes, paths, the trait through which they report, and the common parts
//! of their results.

pub mod code;
pub mod document;
pub mod durations;
pub mod env;
pub mod error;
pub mod exit;
pub mod interrupt;
pub mod outcome;
pub mod paths;
pub mod question;
pub mod report;
pub mod this_program;
pub mod units;
