//! Creates and updates users, with their sudo rules.

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::{Item, User};
use tempfile::NamedTempFile;

use super::group::{self, ensure_group};
use super::home::UserHome;
use super::{account_tool, authorized_keys, is_missing, people, succeed};
use crate::apply::journal::StepDetails;
use crate::apply::steps::account_files::Table;
use crate::apply::steps::accounts::{Accounts, PASSWD_GECOS, SHADOW_EXPIRES, SHADOW_INACTIVE, lock};
use crate::apply::steps::files::{Access, Ids, read, write};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, line_differences, unless};
use crate::apply::steps::undo::{Account, Edit, Ledger, reclaim_ids};
use crate::apply::steps::{Applied, Context, Machine, StepError, files};
use crate::apply::subprocess;

const SUDO_MODE: u32 = 0o440;

#[async_trait]
impl Applies for User {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        let mut differences = account_differences(machine, self)?;
        if let Some(found) = machine.directory().user(&self.name)? {
            let place = UserHome::of(machine, &self.name)?;
            let has_home = !place.needs_home(machine, self) || place.has_home();
            differences.extend(unless(has_home, &found.home, format!("new home of {}", self.name)));
        }
        differences.extend(sudo_differences(machine, self)?);
        differences.extend(authorized_keys::differences(machine, &self.name, &self.ssh_authorized_keys)?);
        Ok(differences)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        let notices = authorized_keys::notices(machine, &self.name, &self.ssh_authorized_keys);
        Forecast { notices, ..Forecast::of_checks([check_account(machine, self), check_sudo(machine, self)]) }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        user(self, context).await.map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "users: [{name: anna, no_create_home: true, shell: /bin/sh, sudo: 'ALL=/bin/a'}]",
                "users: [{name: anna, no_create_home: true, shell: /bin/bash, sudo: 'ALL=/bin/b'}]",
            ],
            setup: "mkdir etc/sudoers.d",
            existing: "echo anna:x:2000:0::/home/anna:/bin/zsh >> etc/passwd",
            by_hand: "chmod 666 etc/sudoers.d/*",
            probe: "grep ^anna etc/passwd | cut -d: -f7; cat etc/sudoers.d/*; stat -c %a etc/sudoers.d/*",
            shows: ["/bin/sh anna ALL=/bin/a 440", "/bin/bash anna ALL=/bin/b 440"],
            kept: &["user:anna"],
        }
    }
}

/// Applies the step to a copy of the account files, and describes it if that changes or refuses anything.
fn account_differences(machine: &Machine, user: &User) -> Observation {
    let name = &user.name;
    let mut after = Accounts::load(machine)?;
    let converged = after.converge(user);
    people::expire_if_barred(machine, &mut after, name);
    if converged.is_ok() && !after.changed() {
        return Ok(Vec::new());
    }

    let mut differences = match machine.directory().user(name)? {
        None => vec![Difference::new("/etc/passwd", format!("new user {name}")).lacking(&Item::User(name.clone()))],
        Some(_) => setting_differences(machine, user)?,
    };
    for group in &user.groups {
        differences.extend(group::differences(machine, group, std::slice::from_ref(name))?);
    }
    if let Some(group) = &user.primary_group {
        differences.extend(group::differences(machine, group, &[])?);
    }
    if differences.is_empty() {
        converged?;
        differences.push(Difference::new("/etc/shadow", format!("the expiry of {name} changes")));
    }
    Ok(differences)
}

fn setting_differences(machine: &Machine, user: &User) -> Observation {
    let name = &user.name;
    let found = machine.directory().known_user(name)?;
    let Accounts { passwd, shadow, group, .. } = Accounts::load(machine)?;
    let field = |table: &Table, index| table.field(name, index).unwrap_or_default().to_owned();
    let primary_group =
        user.primary_group.clone().filter(|wanted| machine.directory().gid(wanted).ok() != Some(found.gid));
    let refusal = if found.is_local { String::new() } else { format!(" (refused: {name} comes from a directory)") };
    let settings = [
        ("/etc/passwd", "id", found.uid.to_string(), user.uid.map(|uid| uid.to_string())),
        ("/etc/passwd", "primary group", group.name_of(found.gid), primary_group),
        ("/etc/passwd", "comment", field(&passwd, PASSWD_GECOS), user.gecos.clone().filter(|_| found.is_local)),
        ("/etc/passwd", "home", found.home, user.home.clone()),
        ("/etc/passwd", "shell", found.shell, user.shell.clone()),
        (
            "/etc/shadow",
            "inactivity period",
            field(&shadow, SHADOW_INACTIVE),
            user.inactive_days.map(|days| days.to_string()),
        ),
        ("/etc/shadow", "day of expiry", field(&shadow, SHADOW_EXPIRES), user.expires_day.map(|day| day.to_string())),
    ];
    let differences = settings.into_iter().filter_map(|(path, what, old, new)| {
        let new = new.filter(|new| *new != old)?;
        Some(Difference::new(path, format!("the {what} of {name} changes from '{old}' to '{new}'{refusal}")))
    });
    Ok(differences.collect())
}

pub(super) fn sudo_differences(machine: &Machine, user: &User) -> Observation {
    if sudo_holds(machine, user)? {
        return Ok(Vec::new());
    }
    let file = sudo_file(machine, &user.name);
    let path = machine.path_on_node(&file);
    let rules: Vec<String> = sudo_rules(user).lines().map(str::to_owned).collect();
    let mut differences = line_differences(&path, "the rule", &read(&file)?.unwrap_or_default(), &rules);
    differences.extend(unless(!differences.is_empty(), &path, "is written again, with mode 0440"));
    Ok(differences)
}

async fn user(user: &User, context: &mut Context<'_>) -> Result<bool, StepError> {
    let machine = context.machine;
    let mut changed = false;
    for group in user.groups.iter().chain(&user.primary_group).filter(|_| user.create_groups) {
        changed |= ensure_group(group, user.group_ids.get(group).copied(), context).await?;
    }
    changed |= ensure_user(user, context).await?;
    if user.home.is_some() {
        UserHome::of(machine, &user.name)?.record(machine, &user.name)?;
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
    if user.home.is_some() {
        place.record(machine, &user.name)?;
    }
    changed |= authorized_keys::set_keys(machine, &user.name, &user.ssh_authorized_keys)?;
    place.clear_former(machine, &user.name)?;
    Ok(changed)
}

/// Creates a missing account, without home and credentials.
pub(in crate::apply) async fn ensure_user(user: &User, context: &mut Context<'_>) -> Result<bool, StepError> {
    let machine = context.machine;
    let was_created = Ledger::on(machine).has_created_user(&user.name);
    if !is_missing(machine, &Account::User(user.name.clone())).await? {
        return Ok(false);
    }
    let former_uid = if was_created { reclaim_ids(machine, user).await? } else { None };
    if let Some(&id) = user.group_ids.get(&user.name) {
        ensure_group(&user.name, Some(id), context).await?;
    }
    let free_uid = Ledger::on(machine).id_above_deleted()?.filter(|_| !user.system);
    add(&User { uid: user.uid.or(former_uid).or(free_uid), ..user.clone() }, context).await?;
    Ledger::on(machine).record_ids(&user.name)?;
    Ok(true)
}

/// Fails if the account cannot get the settings of the step.
fn check_account(machine: &Machine, user: &User) -> Result<(), StepError> {
    let directory = machine.directory();
    let mut accounts = Accounts::load(machine)?;
    if directory.user(&user.name)?.is_none() {
        let taken = user.uid.filter(|uid| machine.find("useradd").is_some() && accounts.passwd.has_number(*uid));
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
fn check_sudo(machine: &Machine, user: &User) -> Result<(), StepError> {
    let Some(visudo) = machine.find("visudo").filter(|_| !user.sudo.is_empty()) else { return Ok(()) };
    // sudo-rs before 0.2.11 cannot read its input. /run has space even if the disk is full.
    let file = NamedTempFile::new_in(machine.inside("/run")).or_else(|_| NamedTempFile::new());
    let file = file.and_then(|mut file| file.write_all(sudo_rules(user).as_bytes()).map(|()| file));
    let file = file.map_err(|source| StepError::Program { program: "visudo".to_owned(), source })?;

    let mut command = subprocess::command(&visudo, &["--check", "--quiet", "--file"]);
    command.arg(file.path());
    if subprocess::ask(command)?.is_success() { Ok(()) } else { Err(StepError::SudoRules { user: user.name.clone() }) }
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

pub(crate) fn sudo_file(machine: &Machine, user: &str) -> PathBuf {
    // sudo ignores files with a dot in their name.
    machine.inside("/etc/sudoers.d").join(format!("90-muster-{}", user.replace('.', "_2e")))
}

pub(crate) fn sudo_rules(user: &User) -> String {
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

pub(in crate::apply) fn remove_sudo_file(machine: &Machine, user: &str) -> Result<(), StepError> {
    let path = sudo_file(machine, user);
    files::prepare(machine, &path, Edit::Whole(b""), sudo_access())?;
    fs_err::remove_file(&path).map_err(StepError::write(&path))
}

fn sudo_holds(machine: &Machine, user: &User) -> Result<bool, StepError> {
    let path = sudo_file(machine, &user.name);
    Ok(match read(&path)? {
        Some(found) => {
            let metadata = fs_err::metadata(&path).map_err(StepError::read(&path))?;
            let is_protected = metadata.mode() & 0o7777 == SUDO_MODE && Ids::own().are(&metadata);
            !user.sudo.is_empty() && found == sudo_rules(user).as_bytes() && is_protected
        }
        None => user.sudo.is_empty(),
    })
}

/// Removes the sudo rules that the step lacks, and adds none.
pub(in crate::apply) fn restrict_sudo(machine: &Machine, user: &User) -> Result<(), StepError> {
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
