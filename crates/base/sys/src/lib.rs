//! Interfaces of the Linux kernel: processes in namespaces, mounts, cgroups, PID 1. The only crate with unsafe code.

pub mod capability;
pub mod cgroup;
pub mod clock;
pub mod environment;
pub mod fd_passing;
pub mod folder_flags;
pub mod init;
pub mod kernel_log;
pub mod launch;
pub mod limits;
pub mod memory;
pub mod mount;
mod net;
pub mod nss;
pub mod process;
pub mod pty;
pub mod session;
pub mod spawn;
pub mod terminal;
pub mod user;
pub mod watchdog;

pub use net::{peer, ping, sysctl, tun};
pub use nss::accounts;

/// The `PATH` for programs that do not inherit one.
pub const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Chooses the text that fits this machine's package manager.
pub fn for_apt_or_dnf<T>(apt: T, dnf: T) -> T {
    let has = |program: &str| std::path::Path::new("/usr/bin").join(program).exists();
    if has("dnf") && !has("apt-get") { dnf } else { apt }
}

/// This process's `PATH` and the folders that Debian leaves out for ordinary users, which have programs such as `nft`.
pub fn search_path() -> std::ffi::OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    path
}

/// Finds a program in the absolute folders of `search_path`.
pub fn find_program(name: &str) -> Option<std::path::PathBuf> {
    let folders = search_path();
    std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_absolute() && path.is_file())
}

pub fn is_installed(program: &str) -> bool {
    find_program(program).is_some()
}
