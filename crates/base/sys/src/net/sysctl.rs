//! Sets kernel parameters (sysctl) of the calling thread's network namespace.

use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use crate::mount;

/// Writes a setting, such as `ipv4/ip_forward`. Containers often mount `/proc/sys` read-only even for a root user who may
/// change the network; in this case, a separate mount of `/proc` is used.
pub fn write_network(name: &str, value: &str) -> io::Result<()> {
    match write(Path::new("/proc"), name, value) {
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
            let own = mount::detached("proc").map_err(|_| error)?;
            write(&PathBuf::from(format!("/proc/self/fd/{}", own.as_raw_fd())), name, value)
        }
        result => result,
    }
}

fn write(proc: &Path, name: &str, value: &str) -> io::Result<()> {
    fs_err::write(proc.join("sys/net").join(name), value)
}
