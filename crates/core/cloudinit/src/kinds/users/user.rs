//! Declares an account with its home, keys and sudo rules.

use std::collections::BTreeMap;

use crate::access::{Access, Entry};
use crate::effect::{AccountField, Item, Items};
use crate::fingerprint::Fingerprint;
use crate::kinds::{Declared, Execution, Purpose};
use crate::step::{Step, StepHash};

#[expect(clippy::struct_excessive_bools, reason = "the switches of useradd, each with its own meaning")]
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct User {
    pub name: String,
    pub uid: Option<u32>,
    pub gecos: Option<String>,
    pub primary_group: Option<String>,
    pub groups: Vec<String>,
    /// Whether missing groups in `groups` are created.
    pub create_groups: bool,
    /// Whether a group with the user's name is created.
    pub user_group: bool,
    pub shell: Option<String>,
    /// The shell of a new account without `shell`.
    pub default_shell: Option<String>,
    /// The ids for groups that have to be created, by name.
    pub group_ids: BTreeMap<String, u32>,
    /// Whether the account expires when it leaves the document even if the machine had it before the cluster.
    pub expires_on_removal: bool,
    /// Whether the account's access has ended, so that this step must not end its expiry. No document can say so.
    pub has_ended: bool,
    pub home: Option<String>,
    pub create_home: bool,
    pub system: bool,
    /// Days since 1970-01-01.
    pub expires_day: Option<i64>,
    pub inactive_days: Option<u32>,
    /// Rules for the user's own sudoers file; if empty, there is no such file.
    pub sudo: Vec<String>,
    /// Keys for our block in `authorized_keys`; if empty, there is no such block.
    pub ssh_authorized_keys: Vec<String>,
}

impl Declared for User {
    /// Leaves out `default_shell` and `group_ids`, which have no effect once the step is done, and
    /// `expires_on_removal` and `has_ended`, which are recorded as a grant.
    fn hash(&self) -> StepHash {
        let number = |value: Option<i64>| value.map(|value| value.to_string());
        Fingerprint::new("user")
            .text("name", &self.name)
            .optional("uid", number(self.uid.map(i64::from)).as_deref())
            .optional("gecos", self.gecos.as_deref())
            .optional("primary_group", self.primary_group.as_deref())
            .list("groups", &self.groups)
            .flag("create_groups", self.create_groups)
            .flag("user_group", self.user_group)
            .optional("shell", self.shell.as_deref())
            .optional("home", self.home.as_deref())
            .flag("create_home", self.create_home)
            .flag("system", self.system)
            .optional("expires_day", number(self.expires_day).as_deref())
            .optional("inactive_days", number(self.inactive_days.map(i64::from)).as_deref())
            .list("sudo", &self.sudo)
            .list("ssh_authorized_keys", &self.ssh_authorized_keys)
            .finish()
    }

    fn items(&self, _: &Step) -> Items {
        let home = self.home.clone().unwrap_or_else(|| format!("/home/{}", self.name));
        let mut items = vec![(Item::User(self.name.clone()), None)];
        items.extend(self.create_home.then(|| (Item::Home(home), Some(self.name.clone()))));
        items.extend(self.groups.iter().chain(&self.primary_group).map(|group| (Item::Group(group.clone()), None)));
        items.extend((!self.ssh_authorized_keys.is_empty()).then(|| (Item::KeysFile(self.name.clone()), None)));

        let [shell, group] =
            [&self.default_shell, &self.primary_group].map(|value| value.as_deref().unwrap_or_default());
        let gid = self.group_ids.get(&self.name).filter(|gid| Some(**gid) != self.uid).map(|gid| format!(" {gid}"));
        let gid = gid.unwrap_or_default();
        let others = format!("{} {} {shell} {group}{gid}", self.system, self.user_group);
        items.push((Item::Creation { user: self.name.clone(), uid: self.uid, others }, None));

        let settings = [
            (AccountField::PrimaryGroup, self.primary_group.clone()),
            (AccountField::Gecos, self.gecos.clone()),
            (AccountField::Homedir, self.home.clone()),
            (AccountField::Shell, self.shell.clone()),
            (AccountField::Inactive, self.inactive_days.map(|days| days.to_string())),
            (AccountField::Expiredate, self.expires_day.map(|day| day.to_string())),
        ];
        let given = settings.into_iter().filter(|(_, value)| value.is_some());
        items.extend(given.map(|(field, value)| (Item::Setting { user: self.name.clone(), field }, value)));
        items
    }

    fn access(&self) -> Vec<Entry> {
        let mut all: Vec<Access> = self.ssh_authorized_keys.iter().cloned().map(Access::Key).collect();
        all.extend(self.sudo.iter().cloned().map(Access::Sudo));
        all.extend(self.groups.iter().cloned().map(Access::Membership));
        all.extend(self.primary_group.clone().map(Access::PrimaryGroup));
        let is_personal = !self.system && self.name != "root";
        all.extend((is_personal && !self.has_ended).then_some(Access::Account));

        let refuses_logins = |shell: &String| shell.ends_with("/nologin") || shell.ends_with("/false");
        all.extend(self.shell.clone().filter(refuses_logins).map(Access::Shell));
        all.extend(self.expires_day.map(Access::Expiry));
        all.into_iter().map(|access| Entry::of(&self.name, access)).collect()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Account
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}
