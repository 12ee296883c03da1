//! Boots machines: the boot services, what they get, and each attempt until an agent answers.

pub(crate) mod attempt;
pub(crate) mod config;
pub(crate) mod consent;
pub(crate) mod console;
pub(crate) mod health;
pub(crate) mod link;
pub(crate) mod own_service;
pub(crate) mod services;
pub(crate) mod temporary;
