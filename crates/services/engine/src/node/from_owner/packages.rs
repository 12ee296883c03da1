//! Installs packages on a node that cannot download them: the provider downloads them, as for images, and they are copied.

use muster_api::EventBody;
use muster_provider::{ImageBuilder, ImageRequest};
use muster_stdx::chain;
use muster_types::Phase;

use crate::agents::link::{AgentLink, RunEvent};
use crate::agents::script::{Access, NodeScript, ScriptError};
use crate::node::configure::PACKAGES;
use crate::node::context::NodeRun;
use crate::run::fault::Stop;

/// Prints dpkg's list of installed packages.
const STATUS: &str = "cat /var/lib/dpkg/status";
/// Folder for the files on the node until they are installed.
const FOLDER: &str = "/var/cache/muster-packages";

/// Called after the step `packages` has failed on the node. Returns true if they are installed now. If not, the reason is
/// only a warning, since the node's own error is reported anyway.
pub(crate) async fn install_from_owner(node: &mut NodeRun<'_>, link: &dyn AgentLink) -> Result<bool, Stop> {
    let found = node.desired.and_then(|desired| node.run.image_builds.packages(desired));
    let Some((image_builder, request)) = found else { return Ok(false) };
    node.run.hold.check()?;
    node.enter(Phase::Configuring, "packages, which it cannot download itself").await;
    let limit = node.run.config.limits.image_build;
    let brought = tokio::time::timeout(limit, transfer(node, link, &*image_builder, &request)).await;
    let brought = brought.unwrap_or_else(|_| Err(format!("it took longer than {} s", limit.as_secs())));
    match brought {
        Ok(brought) => Ok(brought),
        Err(reason) => {
            let message = format!("copying its packages to it failed, too: {reason}");
            node.run.emitter.warn(Some(node.name()), message).await;
            Ok(false)
        }
    }
}

async fn transfer(
    node: &NodeRun<'_>,
    link: &dyn AgentLink,
    image_builder: &dyn ImageBuilder,
    request: &ImageRequest,
) -> Result<bool, String> {
    let lost = |error: ScriptError| error.to_string();
    let limit = node.run.config.limits.image_build;
    let status = match NodeScript::new(STATUS, limit).stdout(Access::Agent(link)).await {
        Err(ScriptError::Failed { .. }) => return Ok(false),
        result => result.map_err(lost)?,
    };
    let files = image_builder.packages(request, &status, &|_| {}).await.map_err(|error| chain(&error))?;
    if files.is_empty() {
        return Ok(false);
    }
    let clear = format!("rm -rf {FOLDER} && mkdir -m 700 {FOLDER}");
    NodeScript::new(&clear, limit).output(link).await.map_err(lost)?;
    for file in &files {
        let name = file.file_name().unwrap_or_default().to_string_lossy().replace('\'', "");
        let written = NodeScript::feed(link, &format!("cat > '{FOLDER}/{name}'"), file, limit).await.map_err(lost)?;
        if written.code != 0 {
            return Err(format!("{name} cannot be written to {FOLDER}"));
        }
    }
    // The step that has failed may be holding new daemons back.
    let hold = format!("--option=DPkg::Path={}", muster_cloudinit::host::path_with_daemon_hold());
    let install =
        format!("cd {FOLDER} || exit 1; packages_install {hold} ./*.deb; code=$?; cd /; rm -rf {FOLDER}; exit $code");
    let install = muster_cloudinit::host::script(&install);
    let code = run_reported(node, link, NodeScript::new(&install, limit)).await.map_err(lost)?;
    if code == 0 { Ok(true) } else { Err(format!("apt-get failed with exit code {code}; its output says why")) }
}

/// Shows the output as that of the step, and returns the exit code.
async fn run_reported(node: &NodeRun<'_>, link: &dyn AgentLink, script: NodeScript<'_>) -> Result<i32, ScriptError> {
    let mut running = script.start(link).await?;
    loop {
        match running.next().await? {
            RunEvent::Ended { code } => return Ok(code),
            RunEvent::Output { stream, text } => {
                let output = EventBody::Output { node: node.name().clone(), step: PACKAGES.to_owned(), stream, text };
                node.run.emitter.emit(output).await;
            }
        }
    }
}
