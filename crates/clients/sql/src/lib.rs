//! Runs the same SQL on an `SQLite` file or on a `PostgreSQL` server.
//!
//! Statements name their parameters `?1`, `?2`. Both systems let one transaction at a time write to the tables of a [`Schema`].
//! In `PostgreSQL`, every column of the type `bytea` is encrypted with a [`Key`] that the server never gets.

mod connection;
mod error;
mod key;
mod postgres;
mod schema;
mod sqlite;
mod value;

pub use connection::Connection;
pub use error::{Cause, DAMAGED, Error};
pub use key::Key;
pub use postgres::{CONTROL, HeldLease, LeaseEntry, Moves, Server, Settings, promotions_between};
pub use schema::{Lock, Schema, Table};
pub use sqlite::{existing, open_error, version_of};
pub use value::{FromValue, Parameter, Row, ToParameter, Value};
