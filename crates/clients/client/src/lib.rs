//! The client of a controller, and the types of its operations, which the controller uses too.
//!
//! ```text
//! let client = Client::new(Endpoint::from_environment()?)?;
//! let options = Options { files: vec![File::read("cluster.yaml")?], ..Options::default() };
//! let plan = client.run(&Plan { source: Source::file("cluster.yaml"), ..Plan::default() }, &options).await?;
//! ```

mod client;
mod endpoint;
mod error;
pub mod operation;
pub mod request;
pub mod result;
mod tls;

pub use client::Client;
pub use endpoint::{Credentials, Endpoint};
pub use error::Error;
pub use muster_api as api;
pub use muster_task as task;
pub use muster_types::{ClusterName, GroupName, Redacted};
