//! The local provider with the real program as shepherd and node: the provider contract, and features that only this
//! provider has.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "../contract_agent/mod.rs"]
mod contract_agent;
mod host_access;
mod network;
mod plain;
mod qemu;
mod supervisor;
mod support;
mod systemd;
mod two_providers;
mod unprivileged;
mod upgrade;
