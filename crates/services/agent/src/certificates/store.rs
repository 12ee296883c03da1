//! Keeps the node's keys and certificates in one file of the agent, from which their folders are written and repaired.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::certificates::{
    CertificateDefinition, CertificateOrder, CertificateUse, InstallCertificates, InstalledCertificate,
    InstalledCertificates, KeyType, Trust,
};
use muster_pki::PkiError;
use muster_pki::named::{PrivateKey, joined_revocation_lists, trust_digest};
use muster_stdx::{chain, write_atomic};
use muster_sys::accounts::Database;
use muster_types::Redacted;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::files::{self, File};
use super::host_trust::{self, HostTrust};
use super::{host_key, sshd};
use crate::node::records::{self, Loss};

#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error("another command has changed the certificates of the node meanwhile")]
    Conflict,
    #[error("cannot create a key")]
    Key(#[from] PkiError),
    #[error("cannot use the files of the node")]
    Io(#[from] io::Error),
}

/// Its methods wait for the disk.
#[derive(Debug)]
pub(crate) struct CertificateStore {
    file: PathBuf,
    root: PathBuf,
    /// Keys that wait for their certificates, by name. The lock also covers the file and the folders.
    pending: Mutex<BTreeMap<String, Pending>>,
    lacks_owner: AtomicBool,
    /// What the files for sshd contain besides our own entries.
    host_trust: Mutex<HostTrust>,
    pub(super) has_ssh: tokio::sync::watch::Sender<bool>,
}

#[derive(Debug)]
struct Pending {
    key_type: KeyType,
    key: Redacted<String>,
    request: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    version: u64,
    entries: BTreeMap<String, Entry>,
    /// The folders that may have files of ours.
    folders: BTreeSet<String>,
    /// The folders that were created for removed certificates, and still contain others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    created: BTreeSet<PathBuf>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    definition: CertificateDefinition,
    issued: Option<Issued>,
    trust: Trust,
    /// Set until its reload has succeeded.
    is_reload_due: bool,
    #[serde(default)]
    reload_error: Option<String>,
    #[serde(default)]
    write_error: Option<String>,
    /// The settings of sshd did not name its folder yet at its last reload.
    #[serde(default)]
    awaits_sshd: bool,
}

#[derive(Serialize, Deserialize)]
struct Issued {
    serial: String,
    certificate: String,
    /// For SSH, the public key of sshd.
    key: Redacted<String>,
}

impl CertificateStore {
    pub(crate) fn new(state_dir: &Path, root: &Path) -> Self {
        let (file, root) = (state_dir.join("certificates.json"), root.to_owned());
        Self {
            file,
            root,
            pending: Mutex::default(),
            lacks_owner: AtomicBool::new(false),
            host_trust: Mutex::default(),
            has_ssh: tokio::sync::watch::Sender::new(false),
        }
    }

    /// Called between the steps of a configuration: a package may have created the owner of a key.
    pub(crate) fn assign_owners(&self) {
        if self.lacks_owner.load(Ordering::Relaxed) {
            self.place_all();
        }
    }

    pub(super) fn place_all(&self) {
        let _lock = self.pending.lock();
        let placed = self.read().and_then(|mut it| if it.folders.is_empty() { Ok(()) } else { self.place(&mut it) });
        if let Err(error) = placed {
            tracing::error!(error = chain(&error), "cannot write the files of certificates");
        }
    }

    pub(super) fn follow_host(&self) {
        if HostTrust::read(&self.root).is_ok_and(|found| found != *self.host_trust.lock()) {
            self.place_all();
        }
    }

    pub(super) fn trust(&self) -> Result<BTreeMap<String, Trust>, StoreError> {
        Ok(self.read()?.entries.into_iter().map(|(name, entry)| (name, entry.trust)).collect())
    }

    pub(super) fn installed(&self) -> Result<InstalledCertificates, StoreError> {
        let _lock = self.pending.lock();
        let Stored { version, entries, .. } = self.read()?;
        let installed = |entry: Entry| InstalledCertificate {
            problem: self.problem(&entry),
            serial: entry
                .issued
                .filter(|issued| self.has_key(entry.definition.usage, issued))
                .map(|issued| issued.serial),
            trust_sha256: trust_digest(&entry.trust),
            definition: entry.definition,
        };
        Ok(InstalledCertificates { version, certificates: entries.into_values().map(installed).collect() })
    }

    pub(super) fn request(&self, definition: &CertificateDefinition) -> Result<String, StoreError> {
        let mut pending = self.pending.lock();
        if definition.usage == CertificateUse::Ssh {
            return Ok(host_key::read_or_create(&self.root)?);
        }
        if let Some(known) = pending.get(&definition.name).filter(|known| known.key_type == definition.key) {
            return Ok(known.request.clone());
        }
        let key = PrivateKey::generate(definition.key)?;
        let request = key.request()?;
        pending.insert(
            definition.name.clone(),
            Pending { key_type: definition.key, key: key.pem(), request: request.clone() },
        );
        Ok(request)
    }

    /// Returns the reloads to run.
    pub(super) fn install(&self, order: InstallCertificates) -> Result<Vec<String>, StoreError> {
        let mut pending = self.pending.lock();
        let mut stored = self.read()?;
        if stored.version != order.version {
            return Err(StoreError::Conflict);
        }
        stored.version += 1;
        let mut reloads: BTreeSet<String> =
            order.remove.iter().filter_map(|name| stored.entries.remove(name)?.reload_at_removal()).collect();
        for CertificateOrder { definition, signed, trust } in order.orders {
            let old = stored.entries.remove(&definition.name);
            let is_reload_due = old.as_ref().map_or(!order.is_new_machine, |old| {
                old.is_reload_due
                    || signed.is_some()
                    || old.definition != definition
                    || old.trust != trust
                    || self.problem(old).is_some()
            });
            let issued = match signed {
                Some(signed) if definition.usage == CertificateUse::Ssh => {
                    Some(Issued { serial: signed.serial, certificate: signed.text, key: Redacted::new(signed.request) })
                }
                Some(signed) => {
                    let waiting = pending.remove(&definition.name).filter(|it| it.request == signed.request);
                    Some(Issued {
                        serial: signed.serial,
                        certificate: signed.text,
                        key: waiting.ok_or(StoreError::Conflict)?.key,
                    })
                }
                None => old.and_then(|old| old.issued).filter(|_| definition.usage != CertificateUse::Trust),
            };
            // An entry that was renamed.
            stored.entries.retain(|_, other| other.definition.path != definition.path);
            stored.folders.insert(definition.path.clone());
            let is_reload_due = is_reload_due && definition.reload.is_some();
            let awaits_sshd = definition.usage == CertificateUse::Ssh
                && definition.reload.is_some()
                && !host_trust::is_in_use(&self.root, &definition.path);
            let entry =
                Entry { definition, issued, trust, is_reload_due, awaits_sshd, reload_error: None, write_error: None };
            stored.entries.insert(entry.definition.name.clone(), entry);
        }
        self.write(&stored)?;
        let with_list = self.folders_with_list(&stored);
        self.place(&mut stored)?;
        let due = stored.entries.values().filter(|entry| entry.is_reload_due && self.file_problem(entry).is_none());
        reloads.extend(due.filter_map(|entry| entry.definition.reload.clone()));
        Ok(after_sshd(&with_list, reloads))
    }

    pub(super) fn record_reloads(&self, results: &BTreeMap<String, Result<(), String>>) -> Result<(), StoreError> {
        let _lock = self.pending.lock();
        let mut stored = self.read()?;
        for entry in stored.entries.values_mut().filter(|entry| entry.is_reload_due) {
            if let Some(result) = entry.definition.reload.as_ref().and_then(|command| results.get(command)) {
                (entry.is_reload_due, entry.reload_error) = (result.is_err(), result.clone().err());
            }
        }
        Ok(self.write(&stored)?)
    }

    /// Returns the reloads to run.
    pub(super) fn remove_all(&self) -> io::Result<Vec<String>> {
        let mut stored = self.read()?;
        let with_list = self.folders_with_list(&stored);
        self.remove_folders(&mut stored, BTreeSet::new())?;
        Ok(after_sshd(&with_list, stored.entries.into_values().filter_map(Entry::reload_at_removal).collect()))
    }

    fn folders_with_list(&self, stored: &Stored) -> Vec<PathBuf> {
        stored.folders.iter().map(|path| self.inside(path)).filter(|folder| sshd::has_list(folder)).collect()
    }

    fn remove_folders(&self, stored: &mut Stored, used: BTreeSet<String>) -> io::Result<()> {
        for path in stored.folders.difference(&used) {
            let folder = self.inside(path);
            sshd::keep_list_in_use(&self.root, &folder, path)?;
            stored.created.extend(files::remove(&folder)?);
        }
        for folder in stored.created.iter().rev() {
            // A folder that is not empty stays.
            fs_err::remove_dir(folder).ok();
        }
        stored.created.retain(|folder| used.iter().any(|path| self.inside(path).starts_with(folder)));
        stored.folders = used;
        Ok(())
    }

    fn write_folder(&self, definition: &CertificateDefinition, files: &[File]) -> io::Result<()> {
        let folder = self.inside(&definition.path);
        if definition.usage != CertificateUse::Ssh {
            sshd::keep_list_in_use(&self.root, &folder, &definition.path)?;
        }
        files::write(&folder, files)
    }

    /// Brings the folders in line with the entries, and records what has failed.
    fn place(&self, stored: &mut Stored) -> io::Result<()> {
        let has_ssh = stored.entries.values().any(|entry| entry.definition.usage == CertificateUse::Ssh);
        self.has_ssh.send_replace(has_ssh);
        if has_ssh {
            *self.host_trust.lock() = HostTrust::read(&self.root)?;
        }
        let mut lacks_owner = false;
        for entry in stored.entries.values_mut() {
            let owner = self.owner(&entry.definition);
            lacks_owner |= owner.is_err();
            let written =
                self.write_folder(&entry.definition, &entry.files(owner.ok().flatten(), &self.host_trust.lock()));
            entry.write_error = written.err().map(|error| error.to_string());
        }
        self.lacks_owner.store(lacks_owner, Ordering::Relaxed);
        // The old folder of an entry stays until its new one works.
        if stored.entries.values().all(|entry| entry.write_error.is_none()) {
            let used: BTreeSet<String> = stored.entries.values().map(|entry| entry.definition.path.clone()).collect();
            self.remove_folders(stored, used)?;
        }
        self.write(stored)
    }

    /// Others may replace the key of sshd.
    fn has_key(&self, usage: CertificateUse, issued: &Issued) -> bool {
        usage != CertificateUse::Ssh || host_key::read(&self.root).as_ref() == Some(issued.key.expose())
    }

    fn problem(&self, entry: &Entry) -> Option<String> {
        let reload = || {
            entry
                .reload_error
                .as_ref()
                .map_or("its reload has not run".to_owned(), |error| format!("its reload {error}"))
        };
        let CertificateDefinition { path, usage, .. } = &entry.definition;
        let is_reload_due = entry.is_reload_due || entry.awaits_sshd && host_trust::is_in_use(&self.root, path);
        self.file_problem(entry)
            .or_else(|| is_reload_due.then(reload))
            .or_else(|| (*usage == CertificateUse::Ssh).then(|| host_trust::overridden(&self.root, path))?)
    }

    fn file_problem(&self, entry: &Entry) -> Option<String> {
        let path = &entry.definition.path;
        match self.owner(&entry.definition) {
            Err(problem) => Some(problem),
            Ok(owner) if files::are_current(&self.inside(path), &entry.files(owner, &self.host_trust.lock())) => None,
            Ok(_) => Some(entry.write_error.clone().unwrap_or_else(|| format!("the files in {path} were changed"))),
        }
    }

    /// The user, and the group if it may read the key.
    fn owner(&self, definition: &CertificateDefinition) -> Result<Option<(u32, Option<u32>)>, String> {
        let Some(owner) = &definition.owner else { return Ok(None) };
        let (user, group) = owner.split_once(':').map_or((owner.as_str(), None), |(user, group)| (user, Some(group)));
        let accounts = Database::below(&self.root);
        let uid = user.parse().ok().or_else(|| Some(accounts.user(user).ok()??.uid));
        let gid = |group: &str| {
            let gid = group.parse().ok().or_else(|| Some(accounts.group(group).ok()??.gid));
            gid.ok_or_else(|| format!("the node has no group `{group}`"))
        };
        Ok(Some((uid.ok_or_else(|| format!("the node has no user `{user}`"))?, group.map(gid).transpose()?)))
    }

    fn inside(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// The owner installs the certificates of a lost record again.
    fn read(&self) -> io::Result<Stored> {
        Ok(records::read_or_set_aside(&self.file, Loss::Other)?.unwrap_or_default())
    }

    fn write(&self, stored: &Stored) -> io::Result<()> {
        let text = serde_json::to_vec(stored)?;
        if fs_err::read(&self.file).is_ok_and(|old| old == text) {
            Ok(())
        } else {
            write_atomic(&self.file, &text, 0o600)
        }
    }
}

/// The reloads, after that of sshd if one of these folders has lost its revocation list.
fn after_sshd(had_list: &[PathBuf], reloads: BTreeSet<String>) -> Vec<String> {
    let first = had_list.iter().any(|folder| !sshd::has_list(folder)).then(sshd::reload_script);
    first.into_iter().chain(reloads).collect()
}

impl Entry {
    /// sshd refuses all keys while its settings name a revocation list that is gone.
    fn reload_at_removal(self) -> Option<String> {
        self.definition.reload.filter(|_| self.definition.usage == CertificateUse::Ssh)
    }

    fn files(&self, owner: Option<(u32, Option<u32>)>, host: &HostTrust) -> Vec<File> {
        let public = |name, content: Vec<u8>| File { name, content, mode: 0o644, user: None, group: None };
        let Trust { authorities, revocations } = &self.trust;
        if self.definition.usage == CertificateUse::Ssh {
            let known_hosts: Vec<String> =
                authorities.lines().map(|key| format!("@cert-authority * {key}\n")).collect();
            let path = &self.definition.path;
            let settings = format!(
                "HostCertificate \"{path}/host-cert.pub\"\nTrustedUserCAKeys \"{path}/user_ca.pub\"\nRevokedKeys \"{path}/revoked_keys\"\n"
            );
            let certificate = self.issued.as_ref().map(|issued| issued.certificate.clone()).unwrap_or_default();
            // The settings come last, since they name the others.
            return vec![
                public("host-cert.pub", certificate.into()),
                public("user_ca.pub", [authorities.as_bytes(), &host.authorities].concat()),
                public("known_hosts", known_hosts.concat().into()),
                public(
                    sshd::REVOKED_KEYS,
                    joined_revocation_lists(STANDARD.decode(revocations).unwrap_or_default(), &host.revocations),
                ),
                public("sshd.conf", settings.into()),
            ];
        }
        let mut files =
            vec![public("ca.pem", authorities.clone().into()), public("crl.pem", revocations.clone().into())];
        if let Some(Issued { certificate, key, .. }) = &self.issued {
            let (user, group) = (owner.map(|(user, _)| user), owner.and_then(|(_, group)| group));
            let mode = if group.is_some() { 0o640 } else { 0o600 };
            files.push(File { name: "key.pem", content: key.expose().clone().into(), mode, user, group });
            files.push(public("cert.pem", certificate.clone().into()));
        }
        files
    }
}
