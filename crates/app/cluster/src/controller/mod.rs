//! Keeps what a controller has that was installed on a host: its keys, its log-ins and its unfinished restarts.

pub mod backup_key;
pub mod installation;
pub mod logins;
pub mod own_key;
pub mod restart;
