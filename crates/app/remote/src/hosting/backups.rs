//! Fetches backups from an installed controller, and schedules others.

use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_api::Condition;
use muster_app::error::Failure;
use muster_app::paths::config_folder;
use muster_cluster::context::Context;
use muster_cluster::controller::backup_key::KEY_FILE;
use muster_cluster::controller::logins;
use muster_cluster::handover::orders::Order;
use muster_ssh::{Payload, Target};
use muster_stdx::Backoff;
use muster_types::Timestamp;
use muster_types::shell::quote;
use serde::Deserialize;

use super::MoveRequest;
use super::host::{Host, STATE};
use crate::introduction::Introducer;

const OFF: &str = "off";
pub(super) const SFTP: &str = "sftp://";

/// What `muster state backup` has written.
#[derive(Deserialize)]
pub struct Fetched {
    pub clusters: usize,
    pub bytes: u64,
    pub has_queue: bool,
    pub authorities: Vec<String>,
}

/// The scheduled backups that a move asks for.
pub(super) struct Schedule<'a> {
    pub(super) request: &'a MoveRequest,
    pub(super) key_file: &'a Path,
    /// The person's settings of `ssh`.
    pub(super) config: Option<PathBuf>,
}

/// A part of `muster state info`.
#[derive(Deserialize)]
struct Overview {
    backup_at: Option<Timestamp>,
    backups: Option<Condition>,
}

/// Called before anything is changed.
pub(super) fn check_target(request: &MoveRequest) -> Result<(), Failure> {
    if let Some(file) = request.key_file.as_deref().filter(|file| file.exists()) {
        muster_cluster::state::backup::check_key(file)?;
    }
    let Some(target) = request.backup_to.as_deref().filter(|target| *target != OFF) else { return Ok(()) };
    let hint = "write sftp://HOST/PATH, another URL as for `muster copy`, or an absolute path on the controller's host";
    if target.contains(char::is_control) || !(target.starts_with('/') || target.contains("://")) {
        return Err(Failure::usage(format!("`{target}` is no place for backups"), hint));
    }
    sftp_host(target).map(drop)
}

fn sftp_host(target: &str) -> Result<Option<Target>, Failure> {
    let authority = target.strip_prefix(SFTP).and_then(|rest| rest.split('/').next());
    authority.map(str::parse).transpose().map_err(|error| Failure::usage(error, "write sftp://[ACCOUNT@]HOST/PATH"))
}

/// Creates the key unless it exists. `name` is that of the context.
pub(super) fn key_file(request: &MoveRequest, name: &str, context: &Context) -> Result<PathBuf, Failure> {
    let default = || config_folder().unwrap_or_else(|| context.paths.state.clone()).join(format!("{name}-backup.key"));
    let file = std::path::absolute(request.key_file.clone().unwrap_or_else(default))?;
    create_key(&file)?;
    Ok(file)
}

/// Writes a random key for backups, unless the file exists.
pub fn create_key(file: &Path) -> Result<(), Failure> {
    if !file.exists() {
        file.parent().map(muster_stdx::create_private_dir).transpose()?;
        muster_stdx::write_atomic(file, format!("{}\n", hex::encode(rand::random::<[u8; 32]>())).as_bytes(), 0o600)?;
    }
    Ok(())
}

/// Writes a backup into the state folder of this computer.
pub(super) async fn fetch_encrypted(
    host: &Host,
    name: &str,
    key_file: &Path,
    context: &Context,
) -> Result<PathBuf, Failure> {
    context.reporter.notice("Writing a backup.");
    let file = context.paths.state.join(format!("{name}-{}.muster-backup", Timestamp::now().strftime("%Y%m%d-%H%M%S")));
    fetch(host, &file, Some(key_file)).await?;
    Ok(file)
}

/// Lets the controller write a backup, and moves it to `file`.
pub async fn fetch(host: &Host, file: &Path, key_file: Option<&Path>) -> Result<Fetched, Failure> {
    host.order::<()>(&Order::LendBackup).await?;
    // Scheduled backups remove what is left of such folders.
    let folder = host.text("mktemp -d \"$state/.backup-XXXXXX\"").await?.trim().to_owned();
    let fetching = async {
        let mut option = String::new();
        if let Some(key_file) = key_file {
            host.send(&Payload::of_file(key_file).await?, &format!("{folder}/key"), 0o600).await?;
            option = format!("--key-file {}/key", quote(&folder));
        }
        let document = host.text(&format!("muster state backup --json {}/backup {option}", quote(&folder))).await?;
        host.take(&format!("{folder}/backup"), file).await?;
        Ok(serde_json::from_str(&document).map_err(anyhow::Error::from)?)
    };
    let result = Box::pin(fetching).await;
    host.text(&format!("rm -rf {}", quote(&folder))).await?;
    result
}

async fn overview(host: &Host) -> Result<Overview, Failure> {
    let text = host.text("muster state info --json").await?;
    Ok(serde_json::from_str(&text).map_err(anyhow::Error::from)?)
}

impl Schedule<'_> {
    /// Waits for the first backup, and returns why it has failed.
    pub(super) async fn apply(&self, host: &Host, introducer: &Introducer<'_>) -> Result<Option<String>, Failure> {
        let Some(target) = &self.request.backup_to else { return Ok(None) };
        let key = format!("{STATE}/{KEY_FILE}");
        let mut arguments = vec![format!("--backup-to={target}")];
        let storage = sftp_host(target)?;
        let place = storage.as_ref().map(|storage| logins::place(&storage.host, storage.port));
        if let Some(storage) = storage {
            Box::pin(introducer.introduce(&[storage.into_login(self.config.clone())])).await?;
        }
        host.order::<()>(&Order::SetBackupTarget(place)).await?;
        if target == OFF {
            host.restart_with(&arguments).await?;
            return host.text(&format!("rm -f {key}")).await.map(|_| None);
        }

        let (mut is_new_key, mut outdated) = (false, None);
        if self.request.key_file.is_some() || !host.examine().await?.has_backup_key {
            let (payload, old) =
                (Payload::of_file(self.key_file).await?, host.run(&format!("sha256sum <{key}")).await?);
            is_new_key = !old.stdout.starts_with(payload.sha256().as_bytes());
            if is_new_key {
                outdated = overview(host).await?.backup_at;
                host.send(&payload, &key, 0o600).await?;
            }
        }
        let interval = self.request.backup_every.max(Duration::from_secs(1)).as_secs();
        arguments.extend([format!("--backup-key-file={key}"), format!("--backup-every={interval}s")]);
        host.restart_with(&arguments).await?;
        if is_new_key {
            host.order::<()>(&Order::ChangeBackupKey).await?;
        }

        introducer.context.reporter.notice(&format!("Waiting for the first backup in {target}."));
        let mut backoff = Backoff::from_millis(500, 5000).tries(30);
        while backoff.wait().await {
            let Overview { backup_at, backups } = overview(host).await?;
            match backups.filter(Condition::needs_attention) {
                Some(condition) => return Ok(Some(format!("{condition}; {}", condition.remedy))),
                None if backup_at.is_some() && backup_at != outdated => return Ok(None),
                None => {}
            }
        }
        Ok(Some(format!("no backup has reached {target} yet; `muster state info` shows when one has")))
    }
}
