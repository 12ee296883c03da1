//! The client of controllers: their addresses and credentials, the files that they need, and their task queue. It also
//! installs controllers on hosts.

pub mod connect;
pub mod contexts;
pub mod copies;
pub mod hosting;
pub mod introduction;
pub mod over_ssh;
pub mod tasks;
pub mod upload;
pub mod web;
