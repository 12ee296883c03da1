//! Writes the drop-ins that keep units from starting without their data, and the script that these run. Guards work
//! without the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use muster_api::data::LastingData;
use muster_backup::{INCOMPLETE, STATE_FOLDER};
use muster_cloudinit::host::DATA_FUNCTIONS;
use muster_stdx::write_atomic;
use muster_types::PlaceIdentity;
use muster_types::host_facts::UNIT_FOLDERS;
use muster_types::shell::quote;

use super::record::Record;
use crate::apply::steps::context::Machine;
use crate::apply::steps::systemd;
use crate::apply::steps::undo::undo_folder;

/// Has an empty file for each unit that is to start when its data returns.
pub(super) const WAITING: &str = "/run/muster-data";
const UNIT_FILES: &str = "/etc/systemd/system";
const GUARD: &str = include_str!("guard.sh");
const DROP_IN: &str = "muster-data.conf";

/// Units that a log-in or the agent may need, or that protect the host. A name also stands for `NAME-*` and `NAME@*`.
const NEVER_HELD: [&str; 22] = [
    "NetworkManager",
    "chrony",
    "chronyd",
    "dbus",
    "dhcpcd",
    "fail2ban",
    "firewalld",
    "getty",
    "ifup",
    "iscsid",
    "multipathd",
    "muster-agent",
    "networking",
    "nftables",
    "nslcd",
    "openvpn",
    "ssh",
    "sshd",
    "sssd",
    "systemd",
    "ufw",
    "wg-quick",
];

/// The files that a record asks for.
pub(super) struct Guards<'a> {
    machine: &'a Machine,
    script: &'a Path,
    files: BTreeMap<PathBuf, String>,
}

impl<'a> Guards<'a> {
    pub(super) fn of(machine: &'a Machine, record: &Record, script: &'a Path) -> Self {
        let mut mounts_by_unit: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let mut lines = Vec::new();
        for data in record.declared.iter().filter(|data| !data.paths.is_empty()) {
            let places = record.places_of(data);
            let mut users = match &data.services {
                Some(names) => names.iter().map(|name| quote(&format!("service:{name}"))).collect(),
                None => vec!["service:*".to_owned()],
            };
            for unit in units_of(machine, data) {
                users.push(format!("unit:{}", unit.split('@').map(quote).collect::<Vec<_>>().join(wildcard(&unit))));
                let mounts = places.iter().filter_map(|place| mount_unit(place.recorded.as_ref()?));
                mounts_by_unit.entry(unit).or_default().extend(mounts);
            }
            if data.has_backup {
                let marker = format!("{STATE_FOLDER}/{INCOMPLETE}/{}", data.key);
                let check = format!("[ ! -e {marker} ] || {{ echo 'its restore has not finished' >&2; exit 1; }}");
                users.push(format!("unit:{}", muster_backup::guard_name(&data.key)));
                lines.push(format!("case $1:$2 in {}) {check} ;; esac\n", users.join(" | ")));
            }
            for place in places.iter().filter(|_| !users.is_empty()) {
                lines.push(format!("case $1:$2 in {}) {} ;; esac\n", users.join(" | "), place.call("require")));
            }
        }

        let mut files = BTreeMap::new();
        for (unit, mounts) in mounts_by_unit {
            files.insert(machine.inside(&format!("{UNIT_FILES}/{unit}.d/{DROP_IN}")), drop_in(script, mounts));
        }
        if !lines.is_empty() {
            let text = format!("{DATA_FUNCTIONS}\nrequire_all() {{\n{}}}\nwaiting={WAITING}\n{GUARD}", lines.concat());
            files.insert(script.to_owned(), text);
        }
        Self { machine, script, files }
    }

    fn outdated(&self) -> impl Iterator<Item = (&PathBuf, &String)> {
        self.files.iter().filter(|(path, text)| fs_err::read_to_string(path).ok().as_ref() != Some(text))
    }

    pub(super) fn are_installed(&self) -> bool {
        self.outdated().next().is_none()
    }

    /// Also removes all others. Running units are not affected.
    pub(super) fn install(&self) -> io::Result<()> {
        let mut needs_reload = false;
        for (path, text) in self.outdated() {
            path.parent().map_or(Ok(()), fs_err::create_dir_all)?;
            write_atomic(path, text.as_bytes(), 0o644)?;
            needs_reload |= path != self.script;
        }

        let folders = fs_err::read_dir(self.machine.inside(UNIT_FILES)).into_iter().flatten().flatten();
        let found = folders.map(|folder| folder.path().join(DROP_IN)).chain([self.script.to_owned()]);
        for path in found.filter(|path| path.exists() && !self.files.contains_key(path)) {
            fs_err::remove_file(&path)?;
            path.parent().map(undo_folder);
            needs_reload |= path != self.script;
        }
        if needs_reload {
            systemd::ask(self.machine, &["daemon-reload"]).map_err(io::Error::other)?;
        }
        Ok(())
    }
}

/// The units and templates that wait for the data.
pub(super) fn units_of(machine: &Machine, data: &LastingData) -> BTreeSet<String> {
    let is_vital = |unit: &str| {
        NEVER_HELD.iter().any(|name| unit.strip_prefix(name).is_some_and(|rest| rest.starts_with(['.', '-', '@'])))
    };
    let mut units = BTreeSet::new();
    for unit in data.units.iter().filter(|unit| machine.has_systemd() && !is_vital(unit)) {
        // Debian's postgresql.service only stands for the instances of a template.
        let template = unit.replace(".service", "@.service");
        let is_part = UNIT_FOLDERS.iter().any(|folder| {
            let text = fs_err::read_to_string(machine.inside(folder).join(&template)).unwrap_or_default();
            text.lines().any(|line| line.strip_prefix("PartOf=") == Some(unit))
        });
        units.insert(unit.clone());
        units.extend(is_part.then_some(template));
    }
    units
}

fn wildcard(unit: &str) -> &'static str {
    if unit.contains("@.") { "@*" } else { "@" }
}

/// It has no effect once the agent's files are deleted.
fn drop_in(script: &Path, mounts: BTreeSet<String>) -> String {
    format!(
        "# Written by Muster's agent: this unit does not start without its data.\n[Unit]\nAfter={}\n\n[Service]\n\
         ExecCondition=+/bin/sh -c 'test ! -e {script} || exec /bin/sh {script} unit \"%n\"'\n",
        Vec::from_iter(mounts).join(" "),
        script = script.display()
    )
}

/// A boot does not wait for mounts with `nofail`. The name is escaped as in systemd.unit(5).
fn mount_unit(identity: &PlaceIdentity) -> Option<String> {
    let path = identity.mount.trim_start_matches('/').replace(r"\040", " ");
    let letters = path.bytes().map(|byte| match byte {
        b'/' => "-".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_.".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    identity.has_own_mount().then(|| letters.collect::<String>() + ".mount")
}
