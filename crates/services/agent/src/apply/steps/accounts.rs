//! Reads and changes the four files of users and groups, under the same lock that the shadow tools use.

use std::time::Duration;

use fs_err::os::unix::fs::OpenOptionsExt as _;
use muster_cloudinit::User;
use muster_stdx::Backoff;
use muster_types::Timestamp;
use nix::fcntl::{FcntlArg, fcntl};

use super::StepError;
use super::account_files::Table;
use super::undo::Ledger;
use crate::apply::steps::context::Machine;

/// Same waiting time as the shadow tools.
const LOCK_WAIT: Duration = Duration::from_secs(15);
const PAUSE_FIRST: Duration = Duration::from_millis(5);
const PAUSE_LONGEST: Duration = Duration::from_millis(500);

pub(super) const PASSWD_UID: usize = 2;
pub(super) const PASSWD_GID: usize = 3;
pub(super) const PASSWD_GECOS: usize = 4;
pub(super) const PASSWD_HOME: usize = 5;
pub(super) const PASSWD_SHELL: usize = 6;
pub(super) const SHADOW_HASH: usize = 1;
pub(super) const SHADOW_CHANGED: usize = 2;
/// Unlike `!`, it does not make sshd refuse keys as well.
pub(super) const NO_PASSWORD: &[u8] = b"*";
const SHADOW_AGE_MAX: usize = 4;
/// The shadow tools show this maximum age and all larger ones as "never".
const AGELESS_DAYS: u32 = 10_000;
/// Is added to the maximum age of an account for as long as that has no password.
const SUSPENSION_DAYS: u32 = 80_000;
/// A day of the last change that keeps the password of such an account from expiring. `pwck` reports it, so it is reset.
const DISTANT_DAY: &str = "80000";
pub(super) const SHADOW_INACTIVE: usize = 6;
pub(super) const SHADOW_EXPIRES: usize = 7;
/// The day of expiry of a removed account. Administrators lock accounts with 0 or 1.
pub(super) const REMOVED_DAY: &str = "2";

/// Ids for new users and groups, as in Debian's login.defs.
pub(super) const NUMBERS: std::ops::RangeInclusive<u32> = 1000..=60_000;
pub(super) const SYSTEM_NUMBERS: std::ops::RangeInclusive<u32> = 100..=999;

#[derive(Debug)]
pub(super) struct Accounts {
    pub(super) passwd: Table,
    pub(super) shadow: Table,
    pub(super) group: Table,
    gshadow: Table,
    machine: Machine,
}

/// Held while the files are changed; released when dropped.
#[derive(Debug)]
pub(super) struct Lock {
    _file: fs_err::File,
}

/// Waits for other programs that are changing users.
pub(super) async fn lock(machine: &Machine) -> Result<Lock, StepError> {
    let path = machine.inside("/etc/.pwd.lock");
    super::files::make_folders(machine, &path, super::files::Ids::own())?;
    let mut options = fs_err::OpenOptions::new();
    let file =
        options.write(true).create(true).truncate(false).mode(0o600).open(&path).map_err(StepError::write(&path))?;
    let whole = whole_file();
    // An open-file lock conflicts with the process locks of the shadow tools, and also works within this process.
    let is_taken = || fcntl(&file, FcntlArg::F_OFD_SETLK(&whole)).is_ok();
    // Waiting for the release of the lock would block a thread, so this polls.
    if !Backoff::new(PAUSE_FIRST, PAUSE_LONGEST).within(LOCK_WAIT).poll(is_taken).await {
        return Err(StepError::Locked);
    }
    Ok(Lock { _file: file })
}

/// An exclusive lock on a whole file.
pub(super) fn whole_file() -> libc::flock {
    libc::flock {
        l_type: libc::c_short::try_from(libc::F_WRLCK).unwrap_or(1),
        l_whence: libc::c_short::try_from(libc::SEEK_SET).unwrap_or(0),
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    }
}

impl Accounts {
    pub(super) fn load(machine: &Machine) -> Result<Self, StepError> {
        Ok(Self {
            passwd: Table::load(machine, "/etc/passwd", 0o644)?,
            shadow: Table::load(machine, "/etc/shadow", 0o600)?,
            group: Table::load(machine, "/etc/group", 0o644)?,
            gshadow: Table::load(machine, "/etc/gshadow", 0o600)?,
            machine: machine.clone(),
        })
    }

    /// Saves the secrets first: a user who is in passwd but not in shadow could log in without a password on some systems.
    pub(super) fn save(&mut self) -> Result<(), StepError> {
        for table in [&mut self.gshadow, &mut self.group, &mut self.shadow, &mut self.passwd] {
            Ledger::on(&self.machine).record_accounts(table)?;
            table.save(&self.machine)?;
        }
        Ok(())
    }

    pub(super) fn changed(&self) -> bool {
        [&self.passwd, &self.shadow, &self.group, &self.gshadow].iter().any(|table| table.changed())
    }

    pub(super) fn has_group(&self, name: &str) -> bool {
        self.group.row(name).is_some()
    }

    fn group_number(&self, group: &str) -> Result<u32, StepError> {
        self.machine.directory().gid(group)
    }

    pub(super) fn add_group(&mut self, name: &str, system: bool) -> Result<(), StepError> {
        let number = free(&self.group, system)?;
        self.add_group_with(name, number);
        Ok(())
    }

    pub(super) fn add_group_with(&mut self, name: &str, number: u32) {
        self.group.add(&[name, "x", &number.to_string(), ""]);
        if self.gshadow.exists() {
            self.gshadow.add(&[name, "!", "", ""]);
        }
    }

    pub(super) fn add_member(&mut self, group: &str, user: &str) -> Result<(), StepError> {
        if !self.has_group(group) && !self.machine.directory().groups_of(user)?.contains(&self.group_number(group)?) {
            return Err(StepError::Directory { name: group.to_owned(), what: "members" });
        }
        self.group.add_member(group, user);
        self.gshadow.add_member(group, user);
        Ok(())
    }

    pub(super) fn remove_member(&mut self, group: &str, user: &str) {
        self.group.remove_member(group, user);
        self.gshadow.remove_member(group, user);
    }

    /// Adds a user like `useradd`, with a locked password.
    pub(super) fn add_user(&mut self, user: &User) -> Result<(), StepError> {
        let name = user.name.as_str();
        let number = match user.uid {
            Some(number) => number,
            None => free(&self.passwd, user.system)?,
        };
        let group = match &user.primary_group {
            Some(group) => self.group_number(group)?,
            None if self.has_group(name) => self.group_number(name)?,
            None if user.user_group => {
                let taken = self.group.has_number(number);
                let number = if taken { free(&self.group, user.system)? } else { number };
                self.add_group_with(name, number);
                number
            }
            // The id of Debian's group `users`.
            None => 100,
        };
        let home = user.home.clone().unwrap_or_else(|| format!("/home/{name}"));
        let shell = user.shell.as_deref().or(user.default_shell.as_deref()).unwrap_or("/bin/sh");
        let gecos = user.gecos.as_deref().unwrap_or("");
        self.passwd.add(&[name, "x", &number.to_string(), &group.to_string(), gecos, &home, shell]);
        self.add_shadow(name);
        Ok(())
    }

    fn add_shadow(&mut self, name: &str) {
        self.shadow.add(&[name, "!", &today().to_string(), "0", "99999", "7", "", "", ""]);
    }

    /// Changes an existing user to match the step.
    pub(super) fn converge(&mut self, user: &User) -> Result<(), StepError> {
        let name = user.name.as_str();
        let found = self.machine.directory().known_user(name)?;
        let (number, group) = (found.uid, found.gid);
        if let Some(wanted) = user.uid.filter(|wanted| *wanted != number) {
            return Err(StepError::UserNumber { user: name.to_owned(), found: number, wanted });
        }
        for group in &user.groups {
            self.add_member(group, name)?;
        }
        if !found.is_local {
            return self.require_unchanged(user, &found);
        }
        if let Some(primary) = &user.primary_group {
            let wanted = self.group_number(primary)?;
            if wanted != group {
                self.passwd.set(name, PASSWD_GID, &wanted.to_string());
            }
        }
        let fields = [(PASSWD_GECOS, &user.gecos), (PASSWD_HOME, &user.home), (PASSWD_SHELL, &user.shell)];
        for (index, value) in fields {
            if let Some(value) = value {
                self.passwd.set(name, index, value);
            }
        }
        if !user.has_ended && self.shadow.field(name, SHADOW_EXPIRES) == Some(REMOVED_DAY) {
            match Ledger::on(&self.machine).record::<String>(&former_expiry_key(name))? {
                Some(day) => drop(self.shadow.replace(name, SHADOW_EXPIRES, day.as_bytes())),
                None => self.shadow.set(name, SHADOW_EXPIRES, ""),
            }
        }
        self.adjust_ageing(name);
        let days = [(SHADOW_INACTIVE, user.inactive_days.map(i64::from)), (SHADOW_EXPIRES, user.expires_day)];
        for (index, value) in days {
            if let Some(value) = value {
                self.ensure_shadow(name);
                self.shadow.set(name, index, &value.to_string());
            }
        }
        Ok(())
    }

    /// Without a password, a user who has to change it could not log in with a key either.
    pub(super) fn end_forced_change(&mut self, name: &str) {
        if self.shadow.field(name, SHADOW_CHANGED) == Some("0") {
            self.shadow.replace(name, SHADOW_CHANGED, today().to_string().as_bytes());
        }
        self.adjust_ageing(name);
    }

    /// After the maximum age, sshd would demand the current password, also of an account that has none. So the maximum
    /// applies only while there is one. An empty day of the last change would not do: some versions of PAM take it for 1969.
    pub(super) fn adjust_ageing(&mut self, name: &str) {
        let Some(days_max) = self.shadow.field(name, SHADOW_AGE_MAX).and_then(|days| days.parse::<u32>().ok()) else {
            return;
        };
        let usual_max = days_max.checked_sub(SUSPENSION_DAYS).unwrap_or(days_max);
        if usual_max >= AGELESS_DAYS || Ledger::of(&self.machine).is_some_and(|ledger| !ledger.has_created_user(name)) {
            return;
        }

        let lacks_password = matches!(self.shadow.field(name, SHADOW_HASH), Some("!" | "!!" | "*" | "!*"));
        let wanted = if lacks_password { usual_max + SUSPENSION_DAYS } else { usual_max };
        self.shadow.replace(name, SHADOW_AGE_MAX, wanted.to_string().as_bytes());
        if self.shadow.field(name, SHADOW_CHANGED) == Some(DISTANT_DAY) {
            self.shadow.replace(name, SHADOW_CHANGED, today().to_string().as_bytes());
        }
    }

    pub(super) fn ensure_shadow(&mut self, name: &str) {
        if self.shadow.row(name).is_none() {
            self.add_shadow(name);
        }
    }

    /// Fails if the step asks for something else than a directory says about its user.
    fn require_unchanged(&self, user: &User, found: &muster_sys::accounts::User) -> Result<(), StepError> {
        let gid = user.primary_group.as_deref().map(|group| self.group_number(group)).transpose()?;
        let differences = [
            ("shell", user.shell.as_ref().is_some_and(|shell| *shell != found.shell)),
            ("home", user.home.as_ref().is_some_and(|home| *home != found.home)),
            ("primary group", gid.is_some_and(|gid| gid != found.gid)),
            ("expiry", user.expires_day.is_some() || user.inactive_days.is_some()),
        ];
        let first = differences.into_iter().find(|(_, differs)| *differs);
        first.map_or(Ok(()), |(what, _)| Err(StepError::Directory { name: user.name.clone(), what }))
    }
}

/// The key of the record with the day of expiry that an account of the host had when it left the document.
pub(super) fn former_expiry_key(user: &str) -> String {
    format!("expiry of {user}")
}

/// Days since 1970-01-01, the format in shadow.
pub(super) fn today() -> i64 {
    Timestamp::now().as_second() / 86_400
}

fn free(table: &Table, system: bool) -> Result<u32, StepError> {
    let taken = table.numbers();
    let is_free = |number: &u32| !taken.contains(number);
    // System ids are assigned from the top, because packages in images assign theirs from the bottom.
    let found = if system { SYSTEM_NUMBERS.rev().find(is_free) } else { NUMBERS.clone().find(is_free) };
    found.ok_or(StepError::NoNumber)
}
