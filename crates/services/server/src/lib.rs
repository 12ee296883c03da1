//! The controller: an HTTP API, background services, and one reconciliation task for each managed cluster. It does not
//! depend on the engine: the work to do on a cluster is passed in.

mod auth;
mod compat_access;
mod connection_limits;
mod controller;
mod cross_site;
mod errors;
mod gateway;
mod listen;
mod openapi;
mod operators;
mod reconcile;
pub mod request_audit;
mod request_body;
mod sessions;
mod sign_in;
pub mod tasks;
mod web_page;

pub use auth::Caller;
pub use compat_access::{Access, Refused, Token, TokenError};
pub use connection_limits::{ConnectionLimits, ConnectionPermit, LimitReached};
pub use controller::{Controller, ServiceError};
pub use cross_site::Pages;
pub use errors::Problem;
pub use gateway::Gateway;
pub use listen::{ConnectionSender, Duplex, ListenError, Listening, Origin};
pub use openapi::{Described, Description};
pub use operators::{Operator, OperatorError, OperatorTerms, Operators};
pub use reconcile::{Next, Pass, Reconciler};
pub use request_audit::OrderLog;
pub use sessions::Session;
