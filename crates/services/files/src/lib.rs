//! Gives the compiler the files of this machine, and runs the programs that a cluster file needs here.

mod ansible;
mod disk;
pub mod local_commands;
mod reach;

pub use disk::Disk;
pub use reach::Reach;
