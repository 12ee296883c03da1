//! Physical machines.
