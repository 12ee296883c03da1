//! Observes the volumes of one node, and carries out planned steps through its agent and its provider.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::LogStream;
use muster_provider::{Disks, ProviderError};
use muster_stdx::Backoff;
use muster_types::MachineId;
use muster_volume::{AddedDisk, MissingSupport, Refusal, Report, Source, Step, plan_resumption, report_script};

use crate::agents::link::{AgentLink, LinkError, RunEvent};
use crate::agents::script::{NodeScript, ScriptError};
use crate::{EngineError, Providers};

/// Far more than the reports of 200 disks.
const OUTPUT_BYTES_MAX: usize = 4 << 20;
const ERROR_LINES_MAX: usize = 3;
/// A node that is busy with its disks may be slow to accept a connection.
const CONNECT_TRIES: u32 = 6;
const QUERY_TIMEOUT: Duration = Duration::from_mins(5);
/// Moving or checking many terabytes takes hours.
const STEP_TIMEOUT: Duration = Duration::from_hours(48);

#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("cannot {action}: {output}")]
    Failed { action: String, output: String },
    #[error("the shrink was undone")]
    Undone(#[source] Box<Self>),
    #[error("its node does not answer")]
    Link(#[from] LinkError),
    #[error("cannot read the reports of LVM")]
    Unreadable(#[from] serde_json::Error),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error(transparent)]
    Lease(Box<EngineError>),
}

impl VolumeError {
    pub fn hint(&self) -> String {
        match self {
            Self::Refused(refusal) => refusal.hint.clone(),
            Self::Provider(error) if !error.hint.is_empty() => error.hint.clone(),
            Self::Lease(error) => error.hint(),
            Self::Undone(_) => {
                "the volume is mounted as before; remove the cause, and run the command again".to_owned()
            }
            Self::Link(_) => "`muster up` starts the node; then run the same command again to continue".to_owned(),
            Self::Unreadable(_) => "the node needs LVM 2.03 and util-linux 2.33, or later versions".to_owned(),
            Self::Failed { .. } | Self::Provider(_) => {
                "remove the cause, and run the same command again to continue".to_owned()
            }
        }
    }
}

/// Receives the progress of a change.
#[async_trait]
pub trait VolumeProgress: Sync {
    /// Called before each step. Fails if the lease was lost.
    async fn step(&self, volume: &str, step: &str) -> Result<(), EngineError>;

    /// How far a long step is.
    async fn detail(&self, line: &str);
}

/// A node that has volumes, or is to get some.
pub struct VolumeNode<'a> {
    link: Arc<dyn AgentLink>,
    disks: Option<(&'a dyn Disks, MachineId)>,
    progress: &'a dyn VolumeProgress,
}

impl<'a> VolumeNode<'a> {
    pub fn new(
        link: Arc<dyn AgentLink>,
        providers: &'a Providers,
        machine: &MachineId,
        progress: &'a dyn VolumeProgress,
    ) -> Self {
        Self { link, disks: providers.disks_of(machine), progress }
    }

    /// Changes nothing. `paths` are the devices that the user has named.
    #[expect(clippy::disallowed_methods, reason = "its script only reads")]
    pub async fn observe(&self, paths: &[String]) -> Result<Report, VolumeError> {
        let mut report = Report::parse(&self.query("list its disks", &report_script(paths)).await?, None)?;
        if report.lack.is_none() {
            report.added = self.added().await?;
        }
        Ok(report)
    }

    /// The same, but installs LVM if necessary, and fails if the node cannot have volumes.
    pub async fn prepare(&self, volume: &str, paths: &[String]) -> Result<Report, VolumeError> {
        let mut report = self.observe(paths).await?;
        if report.lack == Some(MissingSupport::Tools) {
            self.announce(volume, "install LVM").await?;
            let install = muster_cloudinit::host::script("packages_refresh; packages_install lvm2 e2fsprogs");
            self.run("install LVM", &install, STEP_TIMEOUT).await?;
            report = self.observe(paths).await?;
        }
        let (message, hint) = match report.lack {
            None => return Ok(report),
            Some(MissingSupport::Kernel) => {
                ("its node cannot use LVM", "use a virtual machine, an existing host or a cloud")
            }
            Some(MissingSupport::Systemd) => ("its node does not run systemd", "use an image with systemd"),
            Some(MissingSupport::Tools) => ("its node has no program `lvm`", "install the package lvm2"),
        };
        Err(Refusal { message: message.to_owned(), hint: hint.to_owned() }.into())
    }

    /// Runs a short script, and returns its output.
    pub async fn query(&self, action: &str, script: &str) -> Result<String, VolumeError> {
        self.run(action, script, QUERY_TIMEOUT).await
    }

    /// Runs the steps that were planned from this report. If a shrink fails before it has reduced the volume, it is undone.
    pub async fn carry_out(&self, report: &Report, volume: &str, steps: &[Step]) -> Result<(), VolumeError> {
        let logical = report.volume(volume).and_then(|found| Some(found.logical.first()?.name.clone()));
        let logical = logical.as_deref();
        for step in steps {
            let Err(error) = self.step(volume, logical, step).await else { continue };
            let is_answered = matches!(error, VolumeError::Failed { .. } | VolumeError::Provider(_));
            if is_answered && step.is_before_reduction() && steps.contains(&Step::EndShrink) {
                match self.undo_shrink(volume, logical).await {
                    Ok(()) => return Err(VolumeError::Undone(Box::new(error))),
                    Err(error) => tracing::warn!(%error, volume, "cannot undo a shrink"),
                }
            }
            return Err(error);
        }
        Ok(())
    }

    async fn undo_shrink(&self, volume: &str, logical: Option<&str>) -> Result<(), VolumeError> {
        self.step(volume, logical, &Step::CancelShrink).await?;
        for step in plan_resumption(&self.observe(&[]).await?, volume)? {
            self.step(volume, logical, &step).await?;
        }
        Ok(())
    }

    async fn step(&self, volume: &str, logical: Option<&str>, step: &Step) -> Result<(), VolumeError> {
        let action = step.to_string();
        self.announce(volume, &action).await?;
        let serial = match (step, &self.disks) {
            (Step::AddDisk(Source::Provider { name, size }), Some((disks, machine))) => {
                disks.attach_disk(machine, name, *size).await?.serial
            }
            (Step::AddDisk(Source::Provider { .. }), None) => {
                return Err(VolumeError::Failed { action, output: "the provider cannot add disks".to_owned() });
            }
            // Attaching them again keeps a cloud from deleting them with the machine.
            (Step::Protect(_), Some((disks, machine))) => {
                for disk in disks.list_disks(machine).await? {
                    if disk.name.starts_with(&format!("{volume}.")) {
                        disks.attach_disk(machine, &disk.name, disk.size).await?;
                    }
                }
                String::new()
            }
            (Step::DeleteDisk(name), _) => {
                match self.added().await?.into_iter().flatten().find(|disk| disk.name == *name) {
                    Some(disk) => disk.serial,
                    None => return Ok(()),
                }
            }
            _ => String::new(),
        };
        self.run(&action, &step.script(volume, logical, &serial), STEP_TIMEOUT).await?;
        if let (Step::DeleteDisk(name), Some((disks, machine))) = (step, &self.disks) {
            disks.remove_disk(machine, name).await?;
        }
        Ok(())
    }

    async fn announce(&self, volume: &str, action: &str) -> Result<(), VolumeError> {
        self.progress.step(volume, action).await.map_err(|error| VolumeError::Lease(Box::new(error)))
    }

    async fn added(&self) -> Result<Option<Vec<AddedDisk>>, ProviderError> {
        let Some((disks, machine)) = &self.disks else { return Ok(None) };
        let listed = disks.list_disks(machine).await?.into_iter();
        Ok(Some(listed.map(|disk| AddedDisk { name: disk.name, size: disk.size, serial: disk.serial }).collect()))
    }

    async fn run(&self, action: &str, script: &str, limit: Duration) -> Result<String, VolumeError> {
        let failed = |output: String| VolumeError::Failed { action: action.to_owned(), output };
        let lost = |error: ScriptError| match error {
            ScriptError::TimedOut => failed(format!("it did not end within {} s", limit.as_secs())),
            error => VolumeError::Link(error.into()),
        };
        let is_temporary = |error: &ScriptError| matches!(error, ScriptError::Link(error) if error.is_temporary());
        let backoff = Backoff::from_millis(100, 2000).tries(CONNECT_TRIES);
        let started = backoff.retry(|| NodeScript::new(script, limit).start(&*self.link), is_temporary).await;
        let mut running = started.map_err(lost)?;

        let mut stdout = String::new();
        let mut errors = Vec::new();
        loop {
            match running.next().await.map_err(lost)? {
                RunEvent::Ended { code: 0 } => return Ok(stdout),
                RunEvent::Ended { code } if errors.is_empty() => return Err(failed(format!("exit code {code}"))),
                RunEvent::Ended { .. } => return Err(failed(errors.join(" "))),
                RunEvent::Output { stream: LogStream::Stdout, text } => {
                    if let Some(progress) = text.strip_prefix("progress: ") {
                        self.progress.detail(progress.trim()).await;
                    } else if text.contains("Moved: ") {
                        self.progress.detail(text.trim()).await;
                    } else if stdout.len() < OUTPUT_BYTES_MAX {
                        stdout.extend([text.as_str(), "\n"]);
                    }
                }
                RunEvent::Output { text, .. } => {
                    errors.push(text.trim().to_owned());
                    errors.drain(..errors.len().saturating_sub(ERROR_LINES_MAX));
                }
            }
        }
    }
}
