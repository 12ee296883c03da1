//! Converts the backups of agents before 0.3 into records. They kept overwritten files below `files`, and listed new ones in
//! `made`. What they wrote is known only from the last document; any other content counts as somebody else's.

use std::io;
use std::path::{Path, PathBuf};

use muster_cloudinit::StepKind;

use super::node::{Node, exists};
use crate::apply::steps::blocks::Block;
use crate::apply::steps::files::{Access, Ids, resolve};
use crate::apply::steps::kinds::users;
use crate::apply::steps::undo::change::{Account, Addition, Change, FileChange, MountChange, digest};
use crate::apply::steps::undo::files::{Found, has_entries};
use crate::apply::steps::undo::fstab::{self, FSTAB};
use crate::apply::steps::undo::ledger::{HOME, Ledger};
use crate::apply::steps::{Machine, StepError};

pub(super) fn folder(machine: &Machine) -> PathBuf {
    machine.inside(HOME).join("files")
}

pub(super) fn migrate(node: &mut Node<'_>) -> Result<(), StepError> {
    let machine = node.machine;
    let (home, backups) = (machine.inside(HOME), folder(machine));
    let Some(ledger) = Ledger::of(machine) else { return Ok(()) };
    if !exists(&backups)? {
        return Ok(());
    }

    let import = Import { ledger, steps: node.document()?.steps.into_iter().map(|step| step.kind).collect() };
    let mut files: Vec<_> = read(&home.join("made"))?.lines().map(|path| (machine.inside(path), None)).collect();
    for backup in files_below(&backups).map_err(StepError::read(&backups))? {
        files.push((machine.root().join(backup.strip_prefix(&backups).unwrap_or(&backup)), Some(backup)));
    }
    // Mounts are undone last, because the other files may be on them.
    files.sort_by_key(|(path, _)| !import.is_at(FSTAB, path));
    for (path, backup) in files {
        import.file(&path, backup.as_deref().map(Found::at).transpose()?.flatten().as_ref())?;
    }
    import.accounts(&read(&home.join("inventory"))?)
}

/// From now on only the records count, and no repetition of the migration may overwrite them.
pub(super) fn put_aside(machine: &Machine) -> Result<(), StepError> {
    let (home, backups) = (machine.inside(HOME), folder(machine));
    if !exists(&backups)? {
        return Ok(());
    }
    fs_err::rename(&backups, home.join("imported")).map_err(StepError::write(&backups))?;
    // Only the removal script of those releases would still read it.
    fs_err::remove_file(home.join("made")).ok();
    Ok(())
}

struct Import<'a> {
    ledger: Ledger<'a>,
    steps: Vec<StepKind>,
}

impl Import<'_> {
    fn is_at(&self, named: &str, path: &Path) -> bool {
        let real = |path: &Path| fs_err::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        resolve(self.ledger.machine, named).is_ok_and(|named| real(&named) == real(path))
    }

    fn file(&self, path: &Path, original: Option<&Found>) -> Result<(), StepError> {
        let machine = self.ledger.machine;
        let mut file = FileChange { original: original.map(Found::as_original), ..self.ledger.new_file(path) };
        let before = original.map_or(&[][..], |original| &original.content);
        let (mut text, mut lines, mut mounts) = (before.to_vec(), Vec::new(), Vec::new());
        let mut access = Access::public();
        for step in &self.steps {
            match step {
                StepKind::File(step) if self.is_at(&step.path, path) => {
                    access = Access::of(machine, step).unwrap_or(access);
                    if step.append {
                        file.additions.push(Addition::to(&text, &step.content));
                        text.extend(&step.content);
                    } else {
                        (file.written, file.additions) = (Some(vec![digest(&step.content)]), Vec::new());
                        (access.mode, access.ids) = (access.mode.or(Some(0o644)), access.ids.or(Some(Ids::own())));
                        text.clone_from(&step.content);
                    }
                }
                StepKind::User(user) if users::sudo_file(machine, &user.name) == path => {
                    file.written = Some(vec![digest(users::sudo_rules(user).as_bytes())]);
                }
                StepKind::Timezone(muster_cloudinit::Timezone(zone)) if self.is_at("/etc/timezone", path) => {
                    file.written = Some(vec![digest(format!("{zone}\n").as_bytes())]);
                    self.ledger.record_remaining(format!("/etc/localtime: the time zone {zone}"))?;
                }
                StepKind::User(user) => lines.extend(user.ssh_authorized_keys.clone()),
                StepKind::AuthorizedKeys(keys) => lines.extend(keys.keys.clone()),
                StepKind::EtcHosts(hosts) => {
                    lines.extend([
                        format!("127.0.1.1 {}", hosts.fqdn),
                        format!("127.0.1.1 {} {}", hosts.fqdn, hosts.hostname),
                    ]);
                }
                StepKind::Mount(mount) if self.is_at(FSTAB, path) => mounts.push(fstab::line(mount)),
                _ => {}
            }
        }
        if matches!(Found::at(path), Ok(Some(found)) if Block::find(&found.content).exists()) {
            (file.block, file.had_entries) = (Some(lines), has_entries(before));
        } else if file.additions.is_empty() && mounts.is_empty() {
            file.written.get_or_insert_default();
        }
        if let Some(original) = original {
            file.set_access(original, access);
            self.ledger.put_backup(&file.key(), before)?;
        }
        self.ledger.put(Change::File(Box::new(file)))?;
        mounts.into_iter().try_for_each(|line| {
            let (target, before) =
                (fstab::target(line.as_bytes()).unwrap_or_default(), fstab::lines_like(before, &line).concat());
            self.ledger.put(Change::Mount(MountChange {
                target,
                was_mounted: !before.is_empty(),
                before,
                written: vec![line],
            }))
        })
    }

    /// `inventory` lists the users from before the cluster.
    fn accounts(&self, inventory: &str) -> Result<(), StepError> {
        let names = self.steps.iter().flat_map(|step| match step {
            StepKind::Password(password) => std::slice::from_ref(&password.user),
            StepKind::Group(group) => &group.members[..],
            _ => &[],
        });
        for name in names {
            let account = Account::User(name.clone());
            if inventory.is_empty() || inventory.lines().any(|line| line == account.key()) {
                let text = format!(
                    "what an earlier version has changed in the account {name}: check its password, shell and groups"
                );
                self.ledger.record_remaining(text)?;
            } else if self.steps.iter().any(|step| matches!(step, StepKind::User(user) if user.name == *name)) {
                self.ledger.put(Change::Created(account))?;
            }
        }
        Ok(())
    }
}

fn read(path: &Path) -> Result<String, StepError> {
    Ok(Found::at(path)?.map(|found| String::from_utf8_lossy(&found.content).into_owned()).unwrap_or_default())
}

fn files_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs_err::read_dir(folder)? {
        let entry = entry?;
        files.extend(if entry.file_type()?.is_dir() { files_below(&entry.path())? } else { vec![entry.path()] });
    }
    Ok(files)
}
