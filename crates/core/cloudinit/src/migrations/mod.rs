//! Reads what releases before 0.6 have stored. The migrations of owners and of nodes call the conversion of documents.

mod recipes;
mod scripts;

pub use recipes::{only_starts_software, setup_file};
pub(crate) use scripts::original_hash;
pub use scripts::{Conversion, ConvertedStep, convert};

/// Defines the shell function `of_recipes`, for a host that leaves. Its agent may be of any release.
pub const REMAINS: &str = include_str!("remains.sh");

/// The folder of the scripts with which agents before 0.5 installed software.
const SETUP_SCRIPTS: &str = "/etc/muster/setup/";
