//! Creates a temporary kubeconfig or Docker context for a cluster, and runs clients with it.

use std::ffi::{OsStr, OsString};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::this_program::ThisProgram;
use tempfile::TempDir;

use super::{Destination, LocalPorts, Orchestrator};

/// A kubeconfig or a Docker context, which is removed when this is dropped.
pub struct ClientAccess {
    /// The environment variable that selects it.
    pub variable: &'static str,
    pub value: String,
    docker: Option<DockerContext>,
    _folder: TempDir,
}

/// A context of the user's `docker`, which is removed with this.
struct DockerContext(String);

impl ClientAccess {
    /// Opens a port or a socket that leads to the API, through the controller if there is one.
    pub async fn open(orchestrator: Orchestrator, ports: &LocalPorts, program: &ThisProgram) -> Result<Self, Failure> {
        let recipe = orchestrator.recipe();
        let folder = tempfile::Builder::new().prefix("muster-").permissions(Permissions::from_mode(0o700)).tempdir()?;
        let connect = program.command_line(&["recipe", "connect", recipe, "--stdio"]);
        let describe =
            async |port: u16| program.output(&["recipe", "connect", recipe, &format!("--describe={port}")]).await;

        match orchestrator {
            Orchestrator::Kubernetes => {
                let port = ports.open(0, Destination::Program(connect)).await?.port();
                let file = folder.path().join("kubeconfig");
                muster_stdx::write_atomic(&file, describe(port).await?.as_bytes(), 0o600)?;
                Ok(Self { variable: "KUBECONFIG", value: file.display().to_string(), docker: None, _folder: folder })
            }
            Orchestrator::Swarm => {
                let cluster = describe(0).await?;
                // Web pages cannot reach a Unix socket.
                let socket = folder.path().join("docker.sock");
                ports.open_socket(&socket, connect)?;
                let docker = DockerContext::create(&cluster, &socket)?;
                Ok(Self { variable: "DOCKER_CONTEXT", value: docker.0.clone(), docker: Some(docker), _folder: folder })
            }
        }
    }

    /// Runs a client with the variable set, and returns its exit status. Dropping the future kills the client.
    pub async fn run(&self, client: &OsStr, arguments: &[OsString]) -> Result<ExitStatus, Failure> {
        let mut command = tokio::process::Command::new(client);
        command.args(arguments).env(self.variable, &self.value).kill_on_drop(true);
        if self.docker.is_some() {
            // It would take precedence.
            command.env_remove("DOCKER_HOST");
        }
        let status = command.status().await.map_err(|error| not_started(&client.to_string_lossy(), &error))?;
        Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitStatus::FAILED, ExitStatus))
    }
}

impl DockerContext {
    /// Its name is new, so that no context of the user or of another connection is changed.
    fn create(cluster: &str, socket: &Path) -> Result<Self, Failure> {
        let name = format!("muster-{cluster}-{}", std::process::id());
        let mut command = Command::new("docker");
        command.args(["context", "create", &name, &format!("--docker=host=unix://{}", socket.display())]);
        let ended = command.stdin(Stdio::null()).output().map_err(|error| not_started("docker", &error))?;
        if ended.status.success() {
            return Ok(Self(name));
        }
        let message = format!("cannot create the Docker context: {}", String::from_utf8_lossy(&ended.stderr).trim());
        Err(Failure::new(message, "check that `docker context ls` works", ExitStatus::FAILED))
    }
}

impl Drop for DockerContext {
    fn drop(&mut self) {
        // A context that is left leads nowhere.
        Command::new("docker").args(["context", "rm", "--force", &self.0]).stdin(Stdio::null()).output().ok();
    }
}

fn not_started(program: &str, error: &std::io::Error) -> Failure {
    Failure::new(format!("cannot start {program}: {error}"), "install it on this machine", ExitStatus::FAILED)
}
