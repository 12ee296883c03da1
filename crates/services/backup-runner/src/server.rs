//! Serves the repositories that this node stores for others: an sshd of its own starts rclone, which only accepts additions.

use std::convert::Infallible;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;

use muster_backup::{Access, Fault, SERVER_ACCOUNT, SERVER_PORT, Server};
use muster_stdx::write_whole;

use crate::Node;
use crate::files::names_in;
use crate::manifest::table;
use crate::prepare::require_no_other_files;
use crate::programs::{self, command};
use crate::restic::{Account, Restic};
use crate::scripts::require_mounted;

/// The unit's `RuntimeDirectory`.
const FOLDER: &str = "/run/muster-backup-server";

impl Node<'_> {
    /// The repositories that it stores. Creates only the folder for them.
    pub(crate) fn served(&self) -> Result<Vec<Restic<'_>>, Fault> {
        let Some(server) = &self.settings.server else { return Ok(Vec::new()) };
        let account = account()?;
        require_mounted(&server.folder)?;
        if !Path::new(&server.folder).exists() {
            fs_err::create_dir_all(&server.folder)?;
            fs_err::set_permissions(&server.folder, std::fs::Permissions::from_mode(0o700))?;
        }
        give_to(account, Path::new(&server.folder))?;
        server.repositories.iter().map(|served| Restic::new(self, &served.repository, Some(account))).collect()
    }

    /// Becomes the sshd, without the rights of root.
    pub fn serve(&self) -> Result<Infallible, Fault> {
        let server =
            self.settings.server.as_ref().ok_or_else(|| Fault::new("it stores no backups", "run `muster up`"))?;
        let account = account()?;
        let host_key = Path::new(FOLDER).join("host_key");
        write_whole(&host_key, format!("{}\n", server.host_key.expose()).as_bytes(), 0o400)?;
        chown(&host_key, Some(account.uid), None)?;
        write_whole(&Path::new(FOLDER).join("authorized_keys"), authorized_keys(server).as_bytes(), 0o644)?;

        let mut sshd = command("/usr/sbin/sshd");
        sshd.args(["-D", "-e", "-f", "/dev/null", "-p", &SERVER_PORT.to_string()]).arg("-h").arg(host_key);
        let keys = format!("AuthorizedKeysFile={FOLDER}/authorized_keys");
        for option in [&keys, "AuthenticationMethods=publickey", "DisableForwarding=yes", "PidFile=none"] {
            sshd.args(["-o", option]);
        }
        Err(sshd.uid(account.uid).gid(account.gid).exec().into())
    }
}

fn account() -> Result<Account, Fault> {
    let fault = || Fault::new(format!("there is no account {SERVER_ACCOUNT}"), "run `muster up`");
    let row = table(Path::new("/etc/passwd"))?.into_iter().find(|row| row[0] == SERVER_ACCOUNT).ok_or_else(fault)?;
    let id = |field: usize| row.get(field)?.parse().ok();
    id(2).zip(id(3)).map(|(uid, gid)| Account { uid, gid }).ok_or_else(fault)
}

/// The account has another id after a reinstallation.
fn give_to(account: Account, folder: &Path) -> Result<(), Fault> {
    if fs_err::metadata(folder)?.uid() == account.uid {
        return Ok(());
    }
    for name in names_in(folder)? {
        require_no_other_files(&folder.join(name))?;
    }
    let mut chown = command("chown");
    chown.arg("-RH").arg(format!("{}:{}", account.uid, account.gid)).arg(folder);
    let fault = || Fault::new(format!("cannot give {} to {SERVER_ACCOUNT}", folder.display()), "use a local disk");
    programs::run(chown)?.is_success().then_some(()).ok_or_else(fault)
}

/// rclone would otherwise remember files that pruning has deleted.
fn authorized_keys(server: &Server) -> String {
    let rclone = "rclone --config /dev/null serve restic --stdio --append-only --cache-objects=false";
    let line = |served: &muster_backup::Served| match &served.repository.access {
        Access::Folder { path } => Some(format!("restrict,command=\"{rclone} {path}\" {}\n", served.public_key)),
        _ => None,
    };
    server.repositories.iter().filter_map(line).collect()
}
