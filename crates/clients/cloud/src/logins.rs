//! Logs in to machines with the cluster's key, and to jump hosts with the user's own settings.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Stdio;

use async_trait::async_trait;
use muster_provider::{LoginKey, ProviderError};
use muster_ssh::{Client, Problem, Session, Settings, SshError, Target};
use muster_stdx::{create_private_dir, percent_encode, write_whole};
use muster_store::{Documents, Write};
use muster_types::MachineId;
use muster_types::shell::quote;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::OnceCell;

use crate::Result;
use crate::scope::{Scope, on_disk};
use crate::user_data::ACCOUNT;

const KEY: &str = "key";
const PUBLIC_KEY: &str = "key.pub";
/// The keys before the last rotations, the oldest first, and the name of the last rotation.
const FORMER_KEYS: &str = "former-keys";
const ROTATION: &str = "key-rotation";
const REPLACE_KEY: &str = include_str!("replace_key.sh");
/// A copy of the key in the folder, since `ssh` reads it from a file.
const KEY_FILE: &str = ".key";

pub(crate) struct Logins {
    documents: Documents,
    /// The provider's folder, in which `ssh` writes the host keys.
    folder: PathBuf,
    runtime_dir: PathBuf,
    user_config: Option<PathBuf>,
    /// Created by the first log-in, with the folder of its configuration file.
    client: OnceCell<(Client, TempDir)>,
    /// By their names in that file.
    hosts: Mutex<BTreeMap<String, Host>>,
    creating_key: tokio::sync::Mutex<()>,
}

struct Host {
    id: MachineId,
    /// Its part of the configuration file.
    section: String,
    jump: Option<String>,
}

/// The document with the host key that a machine had at a successful log-in. Other machines of a shared state start from it.
fn host_key_document(id: &MachineId) -> String {
    format!("host-keys/{}", percent_encode(id.as_str()))
}

impl Logins {
    pub(crate) fn new(scope: &Scope, runtime_dir: PathBuf, user_config: Option<PathBuf>) -> Self {
        Self {
            documents: scope.documents().clone(),
            folder: scope.folder().to_owned(),
            runtime_dir,
            user_config: user_config.or_else(|| Some(std::env::home_dir()?.join(".ssh/config"))),
            client: OnceCell::new(),
            hosts: Mutex::default(),
            creating_key: tokio::sync::Mutex::default(),
        }
    }

    /// Creates the cluster's key pair if there is none.
    pub(crate) async fn public_key(&self) -> Result<String> {
        let _creating = self.creating_key.lock().await;
        if let Some(key) = self.documents.text(PUBLIC_KEY)? {
            return Ok(key);
        }
        self.create_key(vec![Write::Expect { name: PUBLIC_KEY.to_owned(), revision: 0 }]).await
    }

    /// Stores a new key pair together with these writes, and returns its public key.
    async fn create_key(&self, mut writes: Vec<Write>) -> Result<String> {
        create_private_dir(&self.folder).map_err(on_disk)?;
        let new = tempfile::tempdir_in(&self.folder).map_err(on_disk)?;
        let mut command = tokio::process::Command::new("ssh-keygen");
        command.args(["-q", "-t", "ed25519", "-N", "", "-C", "muster", "-f"]).arg(new.path().join(KEY));
        let failed = |reason: String| {
            ProviderError::permanent("create a key", format!("ssh-keygen: {reason}")).hint(Problem::NoProgram.hint())
        };
        let output = command.stdin(Stdio::null()).output().await.map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned()));
        }
        let read = |name| fs_err::read_to_string(new.path().join(name)).map_err(on_disk);
        let public = read(PUBLIC_KEY)?;
        writes.extend([Write::put(KEY, read(KEY)?), Write::put(PUBLIC_KEY, public.clone())]);
        self.documents.commit(writes)?;
        Ok(public)
    }

    /// Clouds reuse addresses, so host keys are stored by machine.
    pub(crate) fn host_key(&self, id: &MachineId) -> PathBuf {
        self.folder.join(format!("host-key-{}", percent_encode(id.as_str())))
    }

    /// Makes a machine known to `ssh`. `jump` has the format of `ProxyJump`.
    pub(crate) fn target(&self, id: &MachineId, address: IpAddr, jump: Option<&str>) -> Target {
        let name = format!("{id}.{address}").replace(':', "-").to_lowercase();
        let path = |path: PathBuf| path.display().to_string().replace('%', "%%");
        let section = format!(
            "Host {name}\nHostName {address}\nPort 22\nUser {ACCOUNT}\nIdentityFile \"{}\"\nIdentitiesOnly yes\n\
             HostKeyAlias machine\nUserKnownHostsFile \"{}\"\nGlobalKnownHostsFile /dev/null\nCheckHostIP no\n\
             StrictHostKeyChecking accept-new\nProxyJump {}\n",
            path(self.folder.join(KEY_FILE)),
            path(self.host_key(id)),
            jump.unwrap_or("none"),
        );
        self.hosts.lock().insert(name.clone(), Host { id: id.clone(), section, jump: jump.map(str::to_owned) });
        Target::new(name)
    }

    pub(crate) async fn connect(&self, target: &Target) -> std::result::Result<Session, SshError> {
        let client = self.configured(target).await;
        let client = client.map_err(|error| SshError::new(target, Problem::Settings, error.to_string()))?;
        let session = client.connect(target).await?;
        // The next log-in tries again.
        if let Err(error) = self.store_host_key(target) {
            tracing::debug!(%target, %error, "cannot store a host key");
        }
        Ok(session)
    }

    pub(crate) async fn log_in_anew(&self, target: &Target) -> std::io::Result<()> {
        // A file of its own, since `ssh` would read the sections of all machines for each of them.
        let (client, folder) = self.new_client()?;
        self.write_config(&folder, target, false)?;
        client.log_in_anew(target).await.map_err(std::io::Error::other)
    }

    fn store_host_key(&self, target: &Target) -> std::io::Result<()> {
        let Some(id) = self.hosts.lock().get(&target.host).map(|host| host.id.clone()) else { return Ok(()) };
        let (name, key) = (host_key_document(&id), fs_err::read(self.host_key(&id))?);
        if !key.is_empty() && self.documents.get(&name)?.is_none_or(|stored| stored.content != key) {
            self.documents.put(&name, key)?;
        }
        Ok(())
    }

    /// A file that exists is kept: users empty it to accept a new key.
    fn restore_host_key(&self, id: &MachineId) -> std::io::Result<()> {
        let file = self.host_key(id);
        if !file.try_exists()?
            && let Some(stored) = self.documents.get(&host_key_document(id))?
        {
            create_private_dir(&self.folder)?;
            write_whole(&file, &stored.content, 0o600)?;
        }
        Ok(())
    }

    fn new_client(&self) -> std::io::Result<(Client, TempDir)> {
        create_private_dir(&self.runtime_dir)?;
        let folder = tempfile::Builder::new().prefix("ssh-").tempdir_in(&self.runtime_dir)?;
        let settings = Settings { config: Some(folder.path().join("config")), ..Settings::new(&self.runtime_dir) };
        Ok((Client::new(settings)?, folder))
    }

    async fn configured(&self, target: &Target) -> std::io::Result<&Client> {
        let (client, folder) = self.client.get_or_try_init(async || self.new_client()).await?;
        self.write_config(folder, target, true).map(|()| client)
    }

    /// `is_shared`: whether log-ins to other machines use the same file.
    fn write_config(&self, folder: &TempDir, target: &Target, is_shared: bool) -> std::io::Result<()> {
        let own = self.user_config.as_ref().map(std::path::absolute).transpose()?;
        let own = own.map(|path| format!("Include \"{}\"\n", path.display())).unwrap_or_default();
        let hosts = self.hosts.lock();
        let key_file = self.folder.join(KEY_FILE);
        if let Some(key) = self.documents.get(KEY)?
            && !fs_err::read(&key_file).is_ok_and(|found| found == key.content)
        {
            create_private_dir(&self.folder)?;
            write_whole(&key_file, &key.content, 0o600)?;
        }
        let host = hosts.get(&target.host);
        let way: Vec<&Host> = host.into_iter().chain(host.and_then(|host| hosts.get(host.jump.as_ref()?))).collect();
        for host in &way {
            self.restore_host_key(&host.id)?;
        }
        // sshd allows six attempts. Most machines have the last of these, and those that were off an early one.
        let mut former: Vec<String> = self.documents.json(FORMER_KEYS)?.unwrap_or_default();
        former = former.pop().into_iter().chain(former).collect();
        let mut lines = Vec::new();
        for (number, key) in former.iter().enumerate() {
            let file = folder.path().join(format!("key-{number}"));
            write_whole(&file, key.as_bytes(), 0o600)?;
            lines.push(format!("IdentityFile \"{}\"\n", file.display().to_string().replace('%', "%%")));
        }
        let lines = lines.concat();
        let listed = if is_shared { hosts.values().collect() } else { way };
        let sections: String = listed.iter().flat_map(|host| [host.section.as_str(), &lines]).collect();
        let text = format!("{sections}Host *\n{own}Include /etc/ssh/ssh_config\n");
        write_whole(&folder.path().join("config"), text.as_bytes(), 0o600)
    }
}

#[async_trait]
impl LoginKey for Logins {
    async fn replace_key(&self, rotation: &str, ends_sessions: bool) -> Result<String> {
        let Some(old) = self.documents.text(KEY)? else { return Ok(String::new()) };
        if self.documents.text(ROTATION)?.as_deref() != Some(rotation) {
            let mut former: Vec<String> = self.documents.json(FORMER_KEYS)?.unwrap_or_default();
            former.push(old);
            self.create_key(vec![Write::json(FORMER_KEYS, &former)?, Write::put(ROTATION, rotation)]).await?;
        }
        let key = quote(self.public_key().await?.trim());
        Ok(format!("set -- {ACCOUNT} {key} {ends_sessions}\n{REPLACE_KEY}"))
    }

    fn public_line(&self) -> Result<Option<String>> {
        Ok(self.documents.text(PUBLIC_KEY)?)
    }

    fn forget_former_keys(&self) -> Result<()> {
        Ok(self.documents.remove(FORMER_KEYS)?)
    }
}
