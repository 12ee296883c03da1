//! Compares what today's program tells other programs with the schemas of the release, and with what the release has told them.

mod caller;
mod commands;
mod operations;
mod record;
mod schemas;

use schemas::Schemas;
