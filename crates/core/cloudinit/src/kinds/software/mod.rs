//! Declares software from packages, archives and pip.

pub mod archive;
pub mod download;
pub mod packages;
pub mod pip;
pub mod repository;
pub mod servers;
pub mod simulation;
pub mod single_package;
pub mod source;
