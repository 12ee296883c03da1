//! Utilities for all services: supervised tasks, error chains, atomic files, file locks, marked sections of files, retries,
//! URLs, and systemd in nodes.

mod backoff;
mod chain;
mod file;
mod file_lock;
mod log_file;
mod notify;
mod runtime;
mod section;
mod supervisor;
mod systemd;
mod url;

pub use backoff::Backoff;
pub use chain::chain;
pub use file::{append_private, create_in_private_dir, create_private_dir, read_at_most, write_atomic, write_whole};
pub use file_lock::{FileLock, LockMode};
pub use log_file::{bounded_stderr, shorten_log};
pub use notify::notify;
pub use runtime::{shut_down, shut_down_before_exit};
pub use section::Section;
pub use supervisor::{OnError, Supervisor};
pub use systemd::{AgentUnit, systemd};
pub use url::percent_encode;
