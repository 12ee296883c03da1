//! The options of `muster serve` for scheduled backups, and the part of the controller that writes them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::state::backup_log::BackupLog;
use muster_console::values::parse_duration;
use muster_controller::interfaces::Interface;
use muster_operations::backup::read_key;
use muster_operations::backup::scheduled::{self, Schedule};
use muster_queue_port::Frontend;
use muster_server::Controller;

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_field_names, reason = "they are the names of the flags")]
pub(crate) struct BackupArgs {
    /// Write encrypted backups of the state into this folder, a path or a URL as for `muster copy`; `off` ends the warnings about
    /// missing ones
    #[arg(long, value_name = "URL", conflicts_with_all = ["occopus", "broker"])]
    backup_to: Option<String>,
    /// The key that encrypts them: a file with at least 32 random characters
    #[arg(long, value_name = "FILE", requires = "backup_to")]
    backup_key_file: Option<PathBuf>,
    /// The time between two backups
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_interval)]
    backup_every: Duration,
    /// How many backups are kept
    #[arg(long, value_name = "COUNT", default_value_t = 168, value_parser = clap::value_parser!(u16).range(1..))]
    backup_keep: u16,
}

pub(crate) enum Backups {
    Scheduled(Box<Schedule>),
    Off,
}

impl BackupArgs {
    /// Checks the URL and the key at the start, also on a standby.
    pub(crate) fn part(&self, context: &Context) -> Result<Option<Backups>, Failure> {
        let Some(target) = &self.backup_to else { return Ok(None) };
        if target == "off" {
            return Ok(Some(Backups::Off));
        }
        let hint = "create one with `(umask 077; openssl rand -hex 32 > FILE)`, and add `--backup-key-file FILE`";
        let key =
            read_key(self.backup_key_file.as_deref())?.ok_or_else(|| Failure::usage("backups need a key", hint))?;
        let target = crate::storage::open(&place(target)?, context)?;
        let schedule = Schedule { target, key, interval: self.backup_every, keep: self.backup_keep.into() };
        Ok(Some(Backups::Scheduled(Box::new(schedule))))
    }
}

#[async_trait(?Send)]
impl Interface for Backups {
    async fn add(&self, controller: &mut Controller, _: Arc<dyn Frontend>, context: &Context) -> Result<(), Failure> {
        let Self::Scheduled(schedule) = self else { return Ok(BackupLog::remove(&context.documents())?) };
        let (schedule, context) = (Schedule::clone(schedule), context.quiet());
        controller.service("backups", |token| async move {
            scheduled::run(schedule, context, token).await;
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(())
    }
}

/// The given file or folder, or else that of the scheduled backups.
pub(crate) fn open(given: Option<String>, context: &Context) -> Result<muster_storage::StoragePath, Failure> {
    let none = || Failure::usage("no backups are scheduled", "name a file, a folder or a URL");
    let target = match given {
        Some(given) => given,
        None => BackupLog::read(&context.documents())?.ok_or_else(none)?.target,
    };
    crate::storage::open(&place(&target)?, context)
}

/// A URL or an absolute path. `HOST:PATH` would name a folder of this machine, where backups are lost with the state.
fn place(target: &str) -> Result<String, Failure> {
    if muster_storage::is_url(target) {
        return Ok(target.to_owned());
    }
    if target.split('/').next().is_some_and(|first| first.contains(':')) {
        let hint =
            "write a folder on another machine as sftp://HOST/PATH, and one on this machine with `./` or `/` first";
        return Err(Failure::usage(format!("`{target}` is not a URL"), hint));
    }
    muster_storage::Location::absolute(target).map_err(crate::storage::failure)
}

pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    let fits = (Duration::from_secs(1)..=Duration::from_hours(366 * 24)).contains(&interval);
    if fits { Ok(interval) } else { Err("use a duration from 1s to 366d".to_owned()) }
}
