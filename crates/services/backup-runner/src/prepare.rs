//! Creates repositories, and gives each the keys of the user and of its group. Nothing else creates one.

use std::path::Path;

use muster_backup::{Access, Fault, LastBackup, Message, Preparation};
use muster_stdx::write_atomic;
use muster_types::{Redacted, Timestamp};
use serde::Deserialize;

use crate::Node;
use crate::files::{has_only_repository, remove_all};
use crate::restic::{Failure, FailureKind, KEY_HINT, KNOWN_HOSTS, Restic, SSH_ALIAS};
use crate::scripts::require_mounted;

#[derive(Deserialize)]
struct Config {
    id: String,
}

#[derive(Deserialize)]
struct Key {
    id: String,
    current: bool,
}

impl Node<'_> {
    pub(crate) fn prepare(&self, order: &Preparation) -> Result<(), Fault> {
        for mut restic in self.served()? {
            let id = restic.prepare(order)?;
            self.say(Message::Prepared { group: restic.repository.group.clone(), id, host_key: None });
        }
        if self.settings.source.is_some() {
            self.prepare_source(order)?;
        }
        Ok(self.update_report(|report| {
            report.prepared = self.settings.repositories().map(muster_backup::Repository::digest).collect();
            report.since.get_or_insert_with(Timestamp::now);
            report.repositories.clear();
        })?)
    }

    fn prepare_source(&self, order: &Preparation) -> Result<(), Fault> {
        let known_hosts = self.own(KNOWN_HOSTS);
        let pinned = order.host_key.as_ref().map(|key| format!("{SSH_ALIAS} {key}\n")).unwrap_or_default();
        write_atomic(&known_hosts, pinned.as_bytes(), 0o600)?;
        let mut restic = Restic::of_source(self)?;
        let id = if restic.repository.is_append_only() {
            restic.version().and_then(|_| Ok(restic.id()?))
        } else {
            restic.prepare(order)
        };
        let line = fs_err::read_to_string(&known_hosts)?;
        let host_key = line.lines().next().and_then(|line| line.split_once(' ')).map(|(_, key)| key.to_owned());
        if host_key.is_none() {
            remove_all(&known_hosts)?;
        }
        let id = id?;

        // Each key that restic tries in vain takes half a second.
        let hint = restic.keys()?.into_iter().find(|key| key.current).map(|key| key.id).unwrap_or_default();
        write_atomic(&self.own(KEY_HINT), hint.as_bytes(), 0o600)?;
        let catalog = restic.catalog()?;
        for data in self.all_data() {
            let last = catalog.choose(&data.key, &self.settings.node, None).ok();
            self.update_status(&data.key, |status| {
                let backup = last.map(|it| LastBackup { time: it.record.time, size: it.record.size });
                if backup != status.backup {
                    (status.backup, status.doubtful, status.test, status.test_failure) = (backup, None, None, None);
                }
                status.failure = None;
            })?;
        }
        self.say(Message::Prepared { group: restic.repository.group.clone(), id, host_key });
        Ok(())
    }
}

/// Backups leave the folder of a repository out, and a node that stores them changes its owner.
pub(crate) fn require_no_other_files(path: &Path) -> Result<(), Fault> {
    let fault =
        || Fault::new(format!("{} is there already, and is no backup", path.display()), "name another folder in `to`");
    has_only_repository(path)?.then_some(()).ok_or_else(fault)
}

impl Restic<'_> {
    fn id(&self) -> Result<String, Failure> {
        Ok(self.json::<Config>(&["cat", "config"])?.id)
    }

    fn keys(&self) -> Result<Vec<Key>, Failure> {
        self.json(&["key", "list"])
    }

    /// Goes on with this password, and returns the id of the repository if that opens it.
    fn open_with(&mut self, password: &Redacted<String>) -> Result<Option<String>, Failure> {
        self.password = password.clone();
        match self.id() {
            Err(failure) if failure.kind == FailureKind::WrongPassword => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns the id of the repository.
    fn prepare(&mut self, order: &Preparation) -> Result<String, Fault> {
        self.version()?;
        let repository = self.repository;
        if let Access::Folder { path } = &repository.access {
            require_mounted(path)?;
        }
        let known = order.known.get(&repository.group);
        let former = order.former_passwords.get(&repository.group).map_or(&[][..], Vec::as_slice);
        let current = [&order.user_password, &repository.password];

        let mut missing = Vec::new();
        let mut opened = None;
        for (position, password) in current.into_iter().chain(former).enumerate() {
            if opened.is_some() && position >= current.len() {
                break;
            }
            let id = match self.open_with(password) {
                // restic does not initialise a repository twice, and its error is the better one.
                Err(_) if position == 0 && known.is_none() && order.may_create => {
                    if let Access::Folder { path } = &repository.access {
                        require_no_other_files(Path::new(path))?;
                    }
                    self.run(&["init"])?;
                    Some(self.id()?)
                }
                result => result?,
            };
            match id {
                Some(id) => opened = Some((id, password)),
                None => missing.extend(current.get(position)),
            }
        }
        let Some((id, opener)) = opened else {
            let cause = format!("the password does not open the backups in {}", repository.place);
            return Err(Fault::new(
                cause,
                "give the password that they were made with, or name another folder in `to`",
            ));
        };
        if known.is_some_and(|known| *known != id) {
            let cause = format!("{} is not the repository that the cluster has used", repository.place);
            return Err(Fault::new(cause, "bring the former one back, or run `muster up --new-repository`"));
        }

        self.password = opener.clone();
        for password in missing {
            let line = format!("{}\n", Redacted::expose(password));
            self.when_unlocked(|| self.output(self.command(&["key", "add"]), line.as_bytes()))?;
        }
        self.remove_keys(former)?;
        Ok(id)
    }

    /// Leaves the keys that somebody else has added, and goes on with the group's password.
    fn remove_keys(&mut self, passwords: &[Redacted<String>]) -> Result<(), Failure> {
        let own = self.repository.password.clone();
        self.password = own.clone();
        if passwords.is_empty() || self.keys()?.len() <= 2 {
            return Ok(());
        }
        for password in passwords {
            let keys = if self.open_with(password)?.is_some() { self.keys()? } else { Vec::new() };
            self.password = own.clone();
            for key in keys.iter().filter(|key| key.current) {
                self.run(&["unlock"])?;
                self.run(&["key", "remove", &key.id])?;
            }
        }
        Ok(())
    }
}
