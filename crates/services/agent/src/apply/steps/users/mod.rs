//! Creates and updates groups, users, home folders, sudo rules and SSH keys.

pub(in crate::apply) mod people;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use muster_cloudinit::{AuthorizedKeys, Group, User};

use super::StepError;
use super::accounts::{Accounts, lock};
use super::blocks::{Block, with_block};
use super::directory::unavailable_directory;
use super::files::{self, Access, Ids, make_folders, read, write};
use super::undo::{Account, Edit, FileUser, Ledger, has_entries, reclaim_ids};
use crate::apply::steps::context::{Applied, Context, Machine};
use crate::apply::steps::safe_path::{Folder, SafePath, set_owner_and_mode};
use crate::apply::subprocess;

const HOME_MODE: u32 = 0o700;
const KEYS_FILE: &str = ".ssh/authorized_keys";
const SUDO_MODE: u32 = 0o440;
/// Maximum depth of folders that are copied from /etc/skel.
const SKELETON_DEPTH_MAX: usize = 8;

pub(super) async fn group(group: &Group, context: &mut Context<'_>) -> Result<Applied, StepError> {
    let machine = context.machine;
    let mut changed = ensure_group(&group.name, None, context).await?;
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    let mut warnings = Vec::new();
    for member in &group.members {
        if machine.directory().user(member)?.is_some() {
            accounts.add_member(&group.name, member)?;
        } else {
            warnings.push(format!("{member} was not added to the group {}: there is no such user", group.name));
        }
    }
    changed |= accounts.changed();
    accounts.save()?;
    Ok(Applied { changed, warnings, ..Applied::default() })
}

pub(super) fn group_holds(machine: &Machine, group: &Group) -> Result<bool, StepError> {
    let mut accounts = Accounts::load(machine)?;
    for member in &group.members {
        if machine.directory().user(member)?.is_some() {
            accounts.add_member(&group.name, member)?;
        }
    }
    Ok(!accounts.changed() && machine.directory().group(&group.name)?.is_some())
}

/// Whether a user or group has to be created. The ledger records the answer.
async fn is_missing(machine: &Machine, account: &Account) -> Result<bool, StepError> {
    let is_local = match account {
        Account::User(name) => machine.directory().user(name)?.map(|user| user.is_local),
        Account::Group(name) if Accounts::load(machine)?.has_group(name) => Some(true),
        Account::Group(name) => machine.directory().group(name)?.map(|_| false),
    };
    match (Ledger::of(machine), is_local) {
        (Some(ledger), None) => match unavailable_directory(machine).await {
            Some(service) => return Err(StepError::DirectoryDown { account: account.key(), service }),
            None => ledger.record_creation(account)?,
        },
        (None, None) => Ledger::on(machine).record_creation(account)?,
        (Some(ledger), Some(false)) => ledger.record_in_directory(account)?,
        _ => {}
    }
    Ok(is_local.is_none())
}

/// Creates a missing group, with the node's own tool if available.
async fn ensure_group(name: &str, id: Option<u32>, context: &mut Context<'_>) -> Result<bool, StepError> {
    let machine = context.machine;
    if !is_missing(machine, &Account::Group(name.to_owned())).await? {
        return Ok(false);
    }
    if let Some(program) = machine.find("groupadd") {
        let mut command = account_tool(machine, &program);
        if let Some(gid) = id.or(Ledger::on(machine).id_above_deleted()?) {
            command.arg("--gid").arg(gid.to_string());
        }
        command.arg("--").arg(name);
        succeed(context, command).await?;
    } else {
        let _lock = lock(machine).await?;
        let mut accounts = Accounts::load(machine)?;
        match id {
            Some(id) => accounts.add_group_with(name, id),
            None => accounts.add_group(name, false)?,
        }
        accounts.save()?;
    }
    Ok(true)
}

fn account_tool(machine: &Machine, program: &Path) -> Command {
    let mut command = subprocess::command(program, &[]);
    if !machine.is_live() {
        command.arg("--prefix").arg(machine.root());
    }
    command
}

async fn succeed(context: &mut Context<'_>, command: Command) -> Result<(), StepError> {
    let program = command.get_program().to_string_lossy().into_owned();
    match subprocess::run(context, command).await? {
        0 => Ok(()),
        code => Err(StepError::Exit { program, code }),
    }
}

pub(super) async fn user(user: &User, context: &mut Context<'_>) -> Result<bool, StepError> {
    let machine = context.machine;
    let mut changed = false;
    for group in user.groups.iter().chain(&user.primary_group).filter(|_| user.create_groups) {
        changed |= ensure_group(group, user.group_ids.get(group).copied(), context).await?;
    }
    let was_created = Ledger::on(machine).has_created_user(&user.name);
    if is_missing(machine, &Account::User(user.name.clone())).await? {
        let former_uid = if was_created { reclaim_ids(machine, user).await? } else { None };
        if let Some(&id) = user.group_ids.get(&user.name) {
            ensure_group(&user.name, Some(id), context).await?;
        }
        let free_uid = Ledger::on(machine).id_above_deleted()?.filter(|_| !user.system);
        add(&User { uid: user.uid.or(former_uid).or(free_uid), ..user.clone() }, context).await?;
        Ledger::on(machine).record_ids(&user.name)?;
        changed = true;
    }
    {
        let _lock = lock(machine).await?;
        let mut accounts = Accounts::load(machine)?;
        accounts.converge(user)?;
        people::expire_if_barred(machine, &mut accounts, &user.name);
        changed |= accounts.changed();
        accounts.save()?;
    }
    let place = UserHome::of(machine, &user.name)?;
    if place.needs_home(machine, user) {
        changed |= place.ensure_home(machine, &user.name)?;
    }
    changed |= sudo(user, context).await?;
    changed |= place.authorize(machine, &user.ssh_authorized_keys)?;
    Ok(changed)
}

pub(super) fn user_holds(machine: &Machine, user: &User) -> Result<bool, StepError> {
    let mut accounts = Accounts::load(machine)?;
    accounts.converge(user)?;
    people::expire_if_barred(machine, &mut accounts, &user.name);
    let place = UserHome::of(machine, &user.name)?;
    let home = !place.needs_home(machine, user) || place.has_home();
    Ok(!accounts.changed()
        && home
        && sudo_holds(machine, user)?
        && place.authorizes(machine, &user.ssh_authorized_keys)?)
}

/// Fails if the account cannot get the settings of the step.
pub(super) fn check_account(machine: &Machine, user: &User) -> Result<(), StepError> {
    let directory = machine.directory();
    let mut accounts = Accounts::load(machine)?;
    if directory.user(&user.name)?.is_none() {
        let taken = user.uid.filter(|uid| machine.find("useradd").is_some() && accounts.passwd.numbers().contains(uid));
        return taken.map_or(Ok(()), |uid| Err(StepError::NumberInUse { uid }));
    }

    let mut user = user.clone();
    if user.create_groups {
        let exists = |group: &String| matches!(directory.group(group), Ok(Some(_)));
        user.groups.retain(exists);
        user.primary_group = user.primary_group.filter(exists);
    }
    accounts.converge(&user)
}

/// Fails if sudo would not accept the rules. Blocks until it has answered.
pub(super) fn check_sudo(machine: &Machine, user: &User) -> Result<(), StepError> {
    let Some(visudo) = machine.find("visudo").filter(|_| !user.sudo.is_empty()) else { return Ok(()) };
    let ask = || {
        let mut command = subprocess::command(&visudo, &["--check", "--quiet", "--file", "-"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let written = child.stdin.take().map(|mut input| input.write_all(sudo_rules(user).as_bytes()));
        let status = child.wait()?;
        written.transpose().map(|_| status)
    };
    let status = ask().map_err(|source| StepError::Program { program: "visudo".to_owned(), source })?;
    if status.success() { Ok(()) } else { Err(StepError::SudoRules { user: user.name.clone() }) }
}

/// Adds a user with `useradd` if available. Passwords are never passed as arguments, and group memberships are added later.
async fn add(user: &User, context: &mut Context<'_>) -> Result<(), StepError> {
    let machine = context.machine;
    let Some(program) = machine.find("useradd") else {
        let _lock = lock(machine).await?;
        let mut accounts = Accounts::load(machine)?;
        accounts.add_user(user)?;
        return accounts.save();
    };
    let mut command = account_tool(machine, &program);
    // The home folder is created later, in the same way for all users.
    command.arg("--no-create-home");
    let own_group = Accounts::load(machine)?.has_group(&user.name).then(|| user.name.clone());
    match user.primary_group.as_ref().or(own_group.as_ref()) {
        Some(group) => command.arg("--gid").arg(group),
        None if user.user_group => command.arg("--user-group"),
        None => command.arg("--no-user-group"),
    };
    if user.system {
        command.arg("--system");
    }
    let uid = user.uid.map(|uid| uid.to_string());
    let shell = user.shell.clone().or_else(|| user.default_shell.clone());
    let options = [("--uid", &uid), ("--comment", &user.gecos), ("--home-dir", &user.home), ("--shell", &shell)];
    for (option, value) in options {
        if let Some(value) = value {
            command.arg(option).arg(value);
        }
    }
    command.arg("--").arg(&user.name);
    succeed(context, command).await
}

pub(super) fn sudo_file(machine: &Machine, user: &str) -> PathBuf {
    // sudo ignores files with a dot in their name.
    machine.inside("/etc/sudoers.d").join(format!("90-muster-{}", user.replace('.', "_2e")))
}

pub(super) fn sudo_rules(user: &User) -> String {
    user.sudo.iter().fold(String::new(), |text, rule| text + &format!("{} {rule}\n", user.name))
}

/// Each user has a separate file. It is checked with visudo before sudo reads it, because one invalid rule would break
/// sudo.
async fn sudo(user: &User, context: &mut Context<'_>) -> Result<bool, StepError> {
    let machine = context.machine;
    if sudo_holds(machine, user)? {
        return Ok(false);
    }
    if user.sudo.is_empty() {
        return remove_sudo_file(machine, &user.name).map(|()| true);
    }
    let (path, access) = (sudo_file(machine, &user.name), sudo_access());
    files::prepare(machine, &path, Edit::Whole(sudo_rules(user).as_bytes()), access)?;
    if let Some(visudo) = machine.find("visudo") {
        // sudo ignores this file because of the dot in its name.
        let trial = path.with_file_name(".muster-trial");
        write(machine, &trial, sudo_rules(user).as_bytes(), (SUDO_MODE, Ids::own()))?;
        let mut command = subprocess::command(&visudo, &["--check", "--quiet", "--file"]);
        command.arg(&trial);
        let code = subprocess::run(context, command).await?;
        fs_err::remove_file(&trial).map_err(StepError::write(&trial))?;
        if code != 0 {
            return Err(StepError::SudoRules { user: user.name.clone() });
        }
    }
    files::update(machine, &path, sudo_rules(user).as_bytes(), access)
}

fn sudo_access() -> Access {
    Access { mode: Some(SUDO_MODE), ids: Some(Ids::own()), ..Access::public() }
}

pub(super) fn remove_sudo_file(machine: &Machine, user: &str) -> Result<(), StepError> {
    let path = sudo_file(machine, user);
    files::prepare(machine, &path, Edit::Whole(b""), sudo_access())?;
    fs_err::remove_file(&path).map_err(StepError::write(&path))
}

fn sudo_holds(machine: &Machine, user: &User) -> Result<bool, StepError> {
    let path = sudo_file(machine, &user.name);
    Ok(match read(&path)? {
        Some(found) => !user.sudo.is_empty() && found == sudo_rules(user).as_bytes(),
        None => user.sudo.is_empty(),
    })
}

/// Whether other nodes may see the file with this user's keys.
pub(in crate::apply) fn has_shared_keys(machine: &Machine, user: &str) -> bool {
    UserHome::of(machine, user).is_ok_and(|place| Ledger::on(machine).is_shared(&place.home.join(KEYS_FILE)))
}

pub(in crate::apply) fn ensure_authorized_keys(machine: &Machine, keys: &AuthorizedKeys) -> Result<bool, StepError> {
    UserHome::of(machine, &keys.user)?.authorize(machine, &keys.keys)
}

pub(super) fn has_authorized_keys(machine: &Machine, keys: &AuthorizedKeys) -> Result<bool, StepError> {
    UserHome::of(machine, &keys.user)?.authorizes(machine, &keys.keys)
}

/// Unlike a step without keys, this fails if the file cannot be read.
pub(super) fn revoke_keys(machine: &Machine, user: &str) -> Result<(), StepError> {
    let place = UserHome::of(machine, user)?;
    let (path, text) = {
        let _user = place.file_user();
        let path = place.keys_file(machine)?;
        let text = read(&path)?.unwrap_or_default();
        (path, text)
    };
    if has_entries(&with_block(&text, &[])) {
        machine.warn(format!("{user} keeps the keys in {} that the cluster has not given", path.display()));
    }
    place.authorize(machine, &[]).map(drop)
}

/// Removes the cluster's keys that are not `wanted`, and adds none. A `needed` key stays.
pub(super) fn restrict_keys(
    machine: &Machine,
    user: &str,
    wanted: &[String],
    needed: Option<&str>,
) -> Result<(), StepError> {
    let place = UserHome::of(machine, user)?;
    let text = {
        let _user = place.file_user();
        read(&place.keys_file(machine)?)?.unwrap_or_default()
    };
    let given = Block::find(&text).other_than(&[]);
    let given: Vec<String> = String::from_utf8_lossy(&given).lines().map(str::to_owned).collect();

    let mut staying = given.clone();
    staying.retain(|line| wanted.contains(line) || needed.is_some_and(|key| line.contains(key)));
    if staying != given {
        place.authorize(machine, &staying)?;
    }
    Ok(())
}

/// Reads a file with keys of this user, and writes what `change` returns. Nothing is recorded, so no removal undoes it.
pub(super) fn edit_keys(
    machine: &Machine,
    user: &str,
    path: &Path,
    change: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
) -> Result<(), StepError> {
    let place = UserHome::of(machine, user)?;
    let _user = FileUser::if_root_is_denied(path, place.ids.group);
    if path
        .symlink_metadata()
        .is_err_and(|error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory))
    {
        return Ok(());
    }
    let path = place.resolved(machine, path)?;
    let Some(changed) = read(&path)?.and_then(|text| change(&text)) else { return Ok(()) };
    let found = fs_err::symlink_metadata(&path).map_err(StepError::read(&path))?;
    let ids = Ids { user: Some(found.uid()), group: Some(found.gid()) };
    write(machine, &path, &changed, (found.mode() & 0o777, ids)).map(drop)
}

/// Removes the sudo rules that the step lacks, and adds none.
pub(super) fn restrict_sudo(machine: &Machine, user: &User) -> Result<(), StepError> {
    let path = sudo_file(machine, &user.name);
    let text = String::from_utf8_lossy(&read(&path)?.unwrap_or_default()).into_owned();
    let wanted = sudo_rules(user);
    let (staying, leaving): (Vec<&str>, Vec<&str>) =
        text.split_inclusive('\n').partition(|line| wanted.split_inclusive('\n').any(|rule| rule == *line));
    if leaving.is_empty() {
        return Ok(());
    }
    // Without a rule that forbids something, the others would allow more.
    if staying.is_empty() || leaving.iter().any(|rule| rule.contains('!')) {
        return remove_sudo_file(machine, &user.name);
    }
    files::put(machine, &path, staying.concat().as_bytes(), sudo_access()).map(drop)
}

/// The home folder and ids of a user.
#[derive(Debug)]
struct UserHome {
    home: PathBuf,
    ids: Ids,
    is_local: bool,
}

impl UserHome {
    fn of(machine: &Machine, user: &str) -> Result<Self, StepError> {
        let user = machine.directory().known_user(user)?;
        let ids = Ids { user: Some(user.uid), group: Some(user.gid) };
        Ok(Self { home: machine.inside(&user.home), ids, is_local: user.is_local })
    }

    /// An account that others have created gets a home only if the step names it, or has keys for it.
    fn needs_home(&self, machine: &Machine, user: &User) -> bool {
        let is_own = self.is_local && Ledger::of(machine).is_none_or(|ledger| ledger.has_created_user(&user.name));
        user.create_home && (is_own || user.home.is_some() || !user.ssh_authorized_keys.is_empty())
    }

    /// A home whose server does not answer is not missing, and a later step may mount it again.
    fn has_home(&self) -> bool {
        use io::ErrorKind::{NotADirectory, NotFound};
        match fs_err::metadata(&self.home) {
            Ok(found) => found.is_dir(),
            Err(error) => !matches!(error.kind(), NotFound | NotADirectory),
        }
    }

    fn ensure_home(&self, machine: &Machine, user: &str) -> Result<bool, StepError> {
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

    fn file_user(&self) -> Option<FileUser> {
        FileUser::if_root_is_denied(&self.home.join(KEYS_FILE), self.ids.group)
    }

    fn keys_file(&self, machine: &Machine) -> Result<PathBuf, StepError> {
        self.resolved(machine, &self.home.join(KEYS_FILE))
    }

    /// Follows links that only root can have created, and others if they lead to something that this user owns and can reach.
    fn resolved(&self, machine: &Machine, path: &Path) -> Result<PathBuf, StepError> {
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

    fn authorizes(&self, machine: &Machine, keys: &[String]) -> Result<bool, StepError> {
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
    fn authorize(&self, machine: &Machine, keys: &[String]) -> Result<bool, StepError> {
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
