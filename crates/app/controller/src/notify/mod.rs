//! Tells people about failures; see `docs/decisions/0127-notifications.md`.

mod chat;
pub(crate) mod incidents;
mod mail;
pub(crate) mod notification;
pub(crate) mod outage;
pub(crate) mod outbox;
pub(crate) mod target;
pub mod trial;
