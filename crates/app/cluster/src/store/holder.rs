//! Describes this process as the holder of a lease.

use muster_app::env::CALLER;
use muster_app::error::Failure;
use muster_store::LeaseHolder;
use muster_sys::process;

/// Identifies this process, so that others can check whether it is still running.
pub fn holder(command: &str) -> Result<LeaseHolder, Failure> {
    let pid = std::process::id();
    let host = nix::unistd::gethostname().map_err(std::io::Error::from)?;
    let caller = std::env::var(CALLER).map(|caller| format!(" for {caller}")).unwrap_or_default();
    Ok(LeaseHolder {
        host: host.to_string_lossy().into_owned(),
        boot_id: process::boot_id()?,
        pid,
        start_ticks: process::start_ticks(pid)?,
        command: format!("{command}{caller}"),
    })
}
