//! Named CAs and their certificates on nodes, checked with the programs that use them.

mod checkers;
mod commands;
mod import;
mod nodes;
mod rotation;
mod servers;

type Lab = muster_testkit::Lab<muster_testkit::lab::certificates::Certificates>;
