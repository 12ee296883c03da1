//! Creates the home of an account, and writes the keys in it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use muster_cloudinit::User;

use crate::apply::steps::blocks::{Block, with_block};
use crate::apply::steps::files::{Access, Ids, make_folders, read};
use crate::apply::steps::safe_path::{Folder, SafePath, set_owner_and_mode};
use crate::apply::steps::undo::{Edit, FileUser, Ledger};
use crate::apply::steps::{Machine, StepError, files};

const HOME_MODE: u32 = 0o700;
pub(super) const KEYS_FILE: &str = ".ssh/authorized_keys";
/// Maximum depth of folders that are copied from /etc/skel.
const SKELETON_DEPTH_MAX: usize = 8;

/// The home folder and ids of a user.
#[derive(Debug)]
pub(super) struct UserHome {
    pub(super) home: PathBuf,
    pub(super) ids: Ids,
    is_local: bool,
}

impl UserHome {
    /// Notes the current home of an account whose home may change.
    pub(super) fn record(&self, machine: &Machine, user: &str) -> Result<(), StepError> {
        let ledger = Ledger::on(machine);
        let mut homes: BTreeSet<PathBuf> = ledger.record(&homes_key(user))?.unwrap_or_default();
        if homes.insert(self.home.clone()) { ledger.put_record(&homes_key(user), &homes) } else { Ok(()) }
    }

    /// Takes the cluster's keys out of the account's former homes, where they would work again if it moved back.
    pub(super) fn clear_former(&self, machine: &Machine, user: &str) -> Result<(), StepError> {
        let ledger = Ledger::on(machine);
        let Some(homes) = ledger.record::<BTreeSet<PathBuf>>(&homes_key(user))? else { return Ok(()) };
        let current = fs_err::canonicalize(self.home.join(KEYS_FILE)).ok();
        for home in homes {
            let Some(path) =
                fs_err::canonicalize(home.join(KEYS_FILE)).ok().filter(|path| Some(path) != current.as_ref())
            else {
                continue;
            };
            if ledger.is_shared(&path) {
                machine.warn(format!("{} keeps its keys, since other nodes may use it", path.display()));
            } else if path.metadata().is_ok_and(|found| Some(found.uid()) == self.ids.user) {
                Self { home, ..*self }.authorize(machine, &[])?;
            }
        }
        ledger.put_record(&homes_key(user), &[&self.home])
    }

    pub(super) fn of(machine: &Machine, user: &str) -> Result<Self, StepError> {
        let user = machine.directory().known_user(user)?;
        let ids = Ids { user: Some(user.uid), group: Some(user.gid) };
        Ok(Self { home: machine.inside(&user.home), ids, is_local: user.is_local })
    }

    /// An account that others have created gets a home only if the step names it, or has keys for it.
    pub(super) fn needs_home(&self, machine: &Machine, user: &User) -> bool {
        let is_own = self.is_local && Ledger::of(machine).is_none_or(|ledger| ledger.has_created_user(&user.name));
        user.create_home && (is_own || user.home.is_some() || !user.ssh_authorized_keys.is_empty())
    }

    /// A home whose server does not answer is not missing, and a later step may mount it again.
    pub(super) fn has_home(&self) -> bool {
        use io::ErrorKind::{NotADirectory, NotFound};
        match fs_err::metadata(&self.home) {
            Ok(found) => found.is_dir(),
            Err(error) => !matches!(error.kind(), NotFound | NotADirectory),
        }
    }

    pub(super) fn ensure_home(&self, machine: &Machine, user: &str) -> Result<bool, StepError> {
        if self.has_home() {
            return Ok(false);
        }
        if let Some(ledger) = Ledger::of(machine).filter(|ledger| !ledger.has_created_user(user)) {
            ledger.record_remaining(format!("{}: the home that was created for {user}", self.home.display()))?;
        }
        let home = SafePath::make(&self.home, Ids::own())?;
        // Created atomically: a partly filled home after a crash would look as if its user had changed it.
        // Nodes that share their homes may do this at the same time.
        let making = &OsString::from(format!(".muster-home-{}", machine.node()));
        match fs_err::remove_dir_all(home.folder.inside(making)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(StepError::write(&self.home)(error)),
            _ => {}
        }
        let folder = home.folder.add(making, HOME_MODE, Ids::own())?;
        copy(&machine.inside("/etc/skel"), &folder, self.ids, SKELETON_DEPTH_MAX)?;
        folder.set_owner_and_mode(HOME_MODE, self.ids)?;
        let renamed = match home.folder.rename(making, &home.name) {
            Err(_) if self.home.is_dir() => fs_err::remove_dir_all(home.folder.inside(making)),
            renamed => renamed,
        };
        renamed.map_err(StepError::write(&self.home))?;
        Ok(true)
    }

    pub(super) fn file_user(&self) -> Option<FileUser> {
        FileUser::if_root_is_denied(&self.home.join(KEYS_FILE), self.ids.group)
    }

    pub(super) fn keys_file(&self, machine: &Machine) -> Result<PathBuf, StepError> {
        self.resolved(machine, &self.home.join(KEYS_FILE))
    }

    /// Follows links that only root can have created, and others if they lead to something that this user owns and can reach.
    pub(super) fn resolved(&self, machine: &Machine, path: &Path) -> Result<PathBuf, StepError> {
        match files::resolve_path(machine, path.to_owned()) {
            Err(error @ StepError::Link { .. }) => self.own_target(path).ok_or(error),
            resolved => resolved,
        }
    }

    fn own_target(&self, path: &Path) -> Option<PathBuf> {
        let uid = self.ids.user?;
        let _user = FileUser::set(uid.into(), self.ids.group?.into());
        let own = |path: &Path| {
            let target = fs_err::canonicalize(path).ok()?;
            (fs_err::symlink_metadata(&target).ok()?.uid() == uid).then_some(target)
        };
        if fs_err::symlink_metadata(path).is_ok() {
            return own(path);
        }
        Some(own(path.parent()?)?.join(path.file_name()?))
    }

    fn access(&self) -> Access {
        Access::or_default(0o600, self.ids)
    }

    /// The lines of this node's block. Whoever needs the file reports that it cannot be read.
    pub(super) fn given_keys(&self, machine: &Machine) -> Vec<String> {
        let _user = self.file_user();
        let Ok(path) = self.keys_file(machine) else { return Vec::new() };
        let block = Block::find(&read(&path).ok().flatten().unwrap_or_default()).other_than(&[]);
        if block.is_empty()
            || Ledger::of(machine).is_some_and(|ledger| ledger.is_shared(&path) && !ledger.has_block(&path))
        {
            return Vec::new();
        }
        String::from_utf8_lossy(&block).lines().map(str::to_owned).collect()
    }

    pub(super) fn authorizes(&self, machine: &Machine, keys: &[String]) -> Result<bool, StepError> {
        let _user = self.file_user();
        let (text, path) = match self.keys_file(machine).and_then(|path| Ok((read(&path)?, path))) {
            Ok((text, path)) => (text.unwrap_or_default(), path),
            // If there are no keys to add, users may manage their keys in any way they like.
            Err(error) if keys.is_empty() => {
                tracing::warn!(error = error.one_line(), "cannot check for keys of an earlier document");
                return Ok(true);
            }
            Err(error) => return Err(error),
        };
        if with_block(&text, keys) != text {
            // In a shared home, the block may be that of other nodes, whose group has keys for this user.
            let is_of_others = |ledger: Ledger<'_>| ledger.is_shared(&path) && !ledger.has_block(&path);
            return Ok(keys.is_empty() && Ledger::of(machine).is_some_and(is_of_others));
        }
        let Some(spot) = SafePath::find(&path)?.filter(|_| !keys.is_empty()) else { return Ok(true) };
        Ok(spot.found()?.is_some_and(|found| self.access().holds(machine, &spot, &found)))
    }

    /// Writes the keys into our own block; keys added by others are kept.
    pub(super) fn authorize(&self, machine: &Machine, keys: &[String]) -> Result<bool, StepError> {
        let ledger = Ledger::of(machine);
        // A host also records keys that another one has written to a shared home, because it may be the last to leave.
        if self.authorizes(machine, keys)? && (keys.is_empty() || ledger.is_none()) {
            return Ok(false);
        }
        let _user = self.file_user();
        let (path, folder) = (self.keys_file(machine)?, self.home.join(".ssh"));
        if ledger.is_none() && !folder.is_symlink() || !folder.exists() {
            make_folders(machine, &path, self.ids)?;
            Folder::make(&folder, self.ids)?.set_owner_and_mode(0o700, self.ids)?;
        }
        let mut text = read(&path)?.unwrap_or_default();
        if let Some(ledger) = ledger {
            text = ledger.rescue_from_block(&path, text, keys)?;
        }
        files::prepare(machine, &path, Edit::Block(keys), self.access())?;
        let has_changed = files::update(machine, &path, &with_block(&text, keys), self.access())?;
        if keys.is_empty() {
            Ledger::on(machine).forget_shared_block(&path)?;
        }
        Ok(has_changed)
    }
}

fn copy(from: &Path, to: &Folder, ids: Ids, depth: usize) -> Result<(), StepError> {
    let entries = match fs_err::read_dir(from) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(StepError::read(from)(error)),
    };
    for entry in entries {
        let entry = entry.map_err(StepError::read(from))?;
        let (source, name) = (entry.path(), entry.file_name());
        let found = entry.metadata().map_err(StepError::read(&source))?;
        let mode = found.permissions().mode() & 0o7777;
        if found.is_dir() && depth > 0 {
            let folder = to.add(&name, HOME_MODE, Ids::own())?;
            copy(&source, &folder, ids, depth - 1)?;
            folder.set_owner_and_mode(mode, ids)?;
        } else if found.is_file() {
            let mut file = to.create(&name).map_err(StepError::write(&source))?;
            let mut content = fs_err::File::open(&source).map_err(StepError::read(&source))?;
            io::copy(&mut content, &mut file).map_err(StepError::write(&source))?;
            set_owner_and_mode(&file, &source, mode, ids)?;
        } else if found.is_symlink() {
            let link = fs_err::read_link(&source).map_err(StepError::read(&source))?;
            to.link(&link, &name).map_err(StepError::write(&source))?;
        }
    }
    Ok(())
}

fn homes_key(user: &str) -> String {
    format!("homes of {user}")
}
