//! Tests of the provider `openstack`: in simulated time, and with the real program and machines that run real agents.

#![cfg(test)]

mod commands;
mod crashes;
mod credentials;
mod server;
mod simulated;
mod site;
mod variations;
