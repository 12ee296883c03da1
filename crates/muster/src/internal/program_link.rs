//! Gives the program the same path on a machine with its own system that it has on sandbox nodes, containers and virtual machines.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use muster_ssh::install::PROGRAM;

const FOLDERS: [&str; 2] = ["/run/muster", "/run/muster/bin"];
/// The path by which recipes start the program.
const LINK: &str = "/run/muster/bin/muster";

pub(super) fn create() -> io::Result<()> {
    if Path::new(LINK).exists() || !Path::new(PROGRAM).exists() {
        return Ok(());
    }
    for folder in FOLDERS {
        fs_err::create_dir_all(folder)?;
        // Units start the program as other accounts too, whatever the umask of the agent is.
        fs_err::set_permissions(folder, Permissions::from_mode(0o755))?;
    }
    fs_err::os::unix::fs::symlink(PROGRAM, LINK)
}
