//! The client of controllers: their addresses and credentials, the files that they need, and their task queue.

pub mod connect;
pub mod contexts;
pub mod tasks;
pub mod upload;
pub mod web;
