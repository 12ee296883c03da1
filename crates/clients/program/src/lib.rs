//! Starts programs on this machine, and ends them with all processes that they have started.
//!
//! `Program` runs one to its end, in a blocking or an async form. Callers that pass output on as it arrives use `Running`
//! below it, and those that keep a process use `Process`.

mod descriptor;
mod keeper;
mod process;
mod program;
mod room;
mod running;
mod systemctl;
pub mod terminate;

#[cfg(test)]
mod tests;

pub use descriptor::Descriptor;
pub use keeper::Keeper;
pub use process::{Process, Reach, exit_code};
pub use program::{Finished, Program, RunError, command};
pub use room::Room;
pub use running::{Output, Piece, Running};
pub use systemctl::{Systemctl, SystemctlError};
