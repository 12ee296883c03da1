//! Declares users, groups and their credentials.

pub mod authorized_keys;
pub mod group;
pub mod password;
pub mod user;
