//! Does the part of a command that needs the person's own SSH access, for a controller that `muster state move` has installed.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_remote::contexts::RemoteAccess;
use muster_remote::hosting::maintenance;
use muster_remote::introduction::{Introducer, Receiver, personal_keys};
use muster_remote::over_ssh::SshAccess;
use muster_remote::upload::Upload;
use muster_transport::ControllerClient;

use crate::declaration::{Execution, HostStep, Route};

/// Logs in to the controller's host for a command that changes it.
pub(super) struct Witness<'a> {
    access: &'a SshAccess,
    name: String,
}

impl<'a> Witness<'a> {
    pub(super) fn announce(access: &'a RemoteAccess, execution: &Execution, upload: &mut Upload) -> Option<Self> {
        let (RemoteAccess::Ssh(access), Route::Change(_)) = (access, execution.route) else { return None };
        let name = upload.add_witness();
        Some(Self { access, name })
    }

    /// Returns the result of `command`.
    pub(super) async fn attend<T>(self, command: impl Future<Output = T>, context: &CommandContext) -> T {
        let answering = async {
            if let Err(failure) = Box::pin(self.access.witness(&self.name, &context.paths)).await {
                tracing::debug!("cannot confirm log-ins for the controller: {}", failure.message());
            }
            std::future::pending().await
        };
        tokio::select! {
            result = command => result,
            never = answering => never,
        }
    }
}

/// Called before the command is sent.
pub(super) async fn prepare(
    access: &RemoteAccess,
    client: &ControllerClient,
    execution: &Execution,
    upload: &mut Upload,
    context: &CommandContext,
) -> Result<(), Failure> {
    let own_host = match access {
        RemoteAccess::Ssh(access) => Some(access.target.clone().into_login(access.config.clone())),
        _ => upload.hosts.first().cloned(),
    };
    let may_drop_keys = matches!(execution.route, Route::Change(_)) || execution.host_step == HostStep::NameNewHosts;
    let keys = async {
        match own_host.filter(|_| may_drop_keys) {
            Some(login) => personal_keys(&login, context).await.map(Some),
            None => Ok(None),
        }
    };

    let introducer = Introducer { receiver: Receiver::Running(client), former_key: None, context };
    let step = async {
        match execution.host_step {
            HostStep::NameNewHosts => introducer.name_unknown(&upload.hosts).await,
            HostStep::IntroduceHosts => introducer.introduce(&upload.hosts).await,
            HostStep::Backup | HostStep::AwaitRestart | HostStep::Upgrade | HostStep::None => Ok(()),
        }
    };
    let (keys, ()) = tokio::try_join!(Box::pin(keys), Box::pin(step))?;
    upload.files.extend(keys);
    Ok(())
}

/// Called if the command has failed. A reboot of the controller's host ends it, and the controller finishes its work.
pub(super) async fn recover(
    failure: Failure,
    client: &ControllerClient,
    execution: &Execution,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let is_lost = failure.status() == ExitStatus::UNREACHABLE;
    if execution.host_step != HostStep::AwaitRestart || !is_lost {
        return Err(failure);
    }
    // The command's own handlers of signals have replaced the default ones.
    let interrupt = context.reporter.interrupt("The controller continues by itself.".to_owned())?;
    let waiting = interrupt.token.run_until_cancelled(Box::pin(maintenance::await_restart(client, context)));
    let Some((node, result)) = waiting.await.transpose()?.flatten() else { return Err(failure) };
    if !context.printer.is_text() {
        context.printer.raw(result.document.as_bytes());
    } else if result.exit == 0 {
        context.printer.note(&format!("{node} has rebooted, and is ready."));
    } else {
        let message = format!("{node} has rebooted, but is not ready");
        return Err(Failure::new(message, format!("`muster explain {node}` shows why"), ExitStatus(result.exit)));
    }
    Ok(ExitStatus(result.exit))
}
