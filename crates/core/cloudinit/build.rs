//! Gives debug builds the example of a kind of step. The agent uses this script too, since both crates must have the same kinds.

// Only the core forbids this method, so `expect` would fail in the agent.
#![allow(clippy::disallowed_methods, reason = "cargo names the profile in the environment")]

fn main() {
    println!("cargo::rerun-if-env-changed=PROFILE");
    println!("cargo::rustc-check-cfg=cfg(has_example_kind)");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=has_example_kind");
    }
}
