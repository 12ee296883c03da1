//! Gives the compiler the files of this machine, and runs the programs that a cluster file needs here.

mod ansible;
mod disk;
mod hash_cache;
mod hashing;
mod known;
pub mod local_commands;
mod reach;
mod scanner;
mod walk;

pub use disk::Disk;
pub use known::KnownCopies;
pub use reach::Reach;
