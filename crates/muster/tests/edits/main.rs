//! Edits clusters in many ways, and judges from outside whether the laws of changes hold.
//!
//! `docs/development/testing-edits.md` describes the laws, the steps and the data files in this folder.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod coverage;
mod generate;
mod intranet;
mod known;
mod lab;
mod laws;
mod model;
mod random;
mod recipes;
mod rollouts;
mod search;
mod sequence;
mod sequences;
mod shrink;
mod snapshot;
mod trial;

use std::path::{Path, PathBuf};

use regex::Regex;
use serde::de::DeserializeOwned;

/// The program under test. `MUSTER_EDITS_PROGRAM` names another one, such as that of a release.
fn program() -> PathBuf {
    match std::env::var_os("MUSTER_EDITS_PROGRAM") {
        Some(other) => other.into(),
        None => muster_testkit::stripped(muster_testkit::program!(), env!("CARGO_TARGET_TMPDIR")),
    }
}

fn data_path(name: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/edits").join(name)
}

fn read_toml<T: DeserializeOwned>(name: impl AsRef<Path>) -> T {
    let path = data_path(name);
    let text = fs_err::read_to_string(&path).unwrap();
    toml::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Compiles a regular expression that must match a whole text.
fn anchored(pattern: &str) -> Regex {
    Regex::new(&format!("^(?:{pattern})$")).unwrap()
}

#[expect(clippy::print_stderr, reason = "a run of many minutes shows its progress")]
fn progress(line: &str) {
    eprintln!("{line}");
}
