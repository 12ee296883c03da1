//! Reads the users and groups of a machine, and the access that they have.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;

use muster_testkit::Running;

use super::{Facts, Machine};

/// The passwords that features give in plain text. Their hashes have random salts.
const PASSWORDS: [&str; 2] = ["first-password", "second-password"];
/// The ids that features choose. All others depend on the order in which accounts were created.
const CHOSEN_IDS: [u32; 2] = [3100, 3200];

/// The names of users and groups, keyed by their ids.
#[derive(Default)]
pub(super) struct Names {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

impl Names {
    pub(super) fn user(&self, id: u32) -> String {
        self.users.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }

    pub(super) fn group(&self, id: u32) -> String {
        self.groups.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }
}

pub(super) fn read(machine: &Machine, facts: &mut Facts) -> io::Result<Names> {
    let mut names = Names::default();
    for [group, _, id, members] in rows(&machine.read("/etc/group")?) {
        names.groups.insert(id.parse().unwrap(), group.to_owned());
        facts.add(format!("group {group}"), []);
        for user in members.split_terminator(',') {
            facts.add(format!("member {user} {group}"), []);
        }
    }

    for [user, _, id, group, gecos, home, shell] in rows(&machine.read("/etc/passwd")?) {
        let id = id.parse().unwrap();
        let group = names.group(group.parse().unwrap());
        names.users.insert(id, user.to_owned());
        if group != user && group != "users" {
            facts.add(format!("member {user} {group}"), []);
        }
        let fields = [("uid", &*class_of(id)), ("group", &group), ("gecos", gecos), ("home", home), ("shell", shell)]
            .map(|(name, value)| (name, value.to_owned()));
        facts.add(format!("user {user}"), fields);

        let keys = machine.read(&format!("{home}/.ssh/authorized_keys")).unwrap_or_default();
        for comment in settings_in(&keys).filter_map(|key| key.rsplit(' ').next()) {
            facts.add(format!("key {user} {comment}"), []);
        }
    }

    for [user, hash, changed, _, _, _, inactive, expiry, _] in rows(&machine.read("/etc/shadow")?) {
        let fields =
            [("inactive", inactive.into()), ("expiry", expiry.into()), ("must_change", (changed == "0").to_string())];
        facts.add(format!("user {user}"), fields);
        if !hash.starts_with(['!', '*']) {
            facts.add(format!("password {user} {}", password_of(hash)), []);
        }
    }

    for file in fs_err::read_dir(machine.path("/etc/sudoers.d")).into_iter().flatten() {
        for rule in settings_in(&fs_err::read_to_string(file?.path())?) {
            facts.add(format!("sudo {rule}"), []);
        }
    }
    Ok(names)
}

fn rows<const N: usize>(text: &str) -> impl Iterator<Item = [&str; N]> {
    text.lines().map(|line| line.split(':').collect::<Vec<_>>().try_into().expect("a row has all its fields"))
}

fn settings_in(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn class_of(id: u32) -> String {
    match id {
        _ if id == 0 || CHOSEN_IDS.contains(&id) => id.to_string(),
        ..1000 => "system".to_owned(),
        _ => "regular".to_owned(),
    }
}

/// The known password that has this hash, or else the hash.
fn password_of(hash: &str) -> String {
    const SCRIPT: &str = "$hash = shift; print((grep { crypt($_, $hash) eq $hash } @ARGV)[0] // $hash)";
    let mut perl = Command::new("perl");
    perl.args(["-e", SCRIPT, hash]).args(PASSWORDS);
    Running::start(perl).wait().success().stdout
}
