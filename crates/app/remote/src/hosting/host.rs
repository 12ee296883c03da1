//! Works as root on the host of a controller.

use std::io::Write as _;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_app::env::SUDO_PASSWORD;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::controller::installation::PROGRAM;
use muster_cluster::handover::orders::{Order, Refusal};
use muster_ssh::install::Programs;
use muster_ssh::{Client, Output, Payload, Problem, RemoteFile, Session};
use muster_types::Redacted;
use muster_types::shell::quote;
use serde::de::DeserializeOwned;

use crate::over_ssh::{self, SshAccess, ssh_failure};

/// Root's usual state folder, so that `sudo muster` works on the host.
pub(super) const STATE: &str = "/root/.local/state/muster";
const FUNCTIONS: &str = include_str!("host.sh");
const UNIT: &str = include_str!("muster-controller.service");
/// The controller needs the agent for each kind of host.
const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];
/// As Base64, a part is below the limit for the output of a script.
const PART_BYTES: usize = 4 << 20;

pub struct Host {
    root: Session,
    /// It has the folder with the socket of the session.
    _client: Client,
    pub(super) operator: String,
}

/// What a host has before a move.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Facts {
    pub(super) has_systemd: bool,
    pub(super) has_ssh_client: bool,
    pub(super) is_node: bool,
    /// It has the state of a controller, which may not have been started yet.
    pub(super) has_controller: bool,
    pub(super) has_unit: bool,
    /// Root has a state that no move has brought there.
    pub(super) has_other_state: bool,
    pub(super) has_backup_key: bool,
    pub(super) has_time_zones: bool,
}

impl Host {
    /// Asks for the passwords that the host needs, if somebody can answer.
    pub async fn connect(access: &SshAccess, context: &Context) -> Result<Self, Failure> {
        let (client, target) =
            (Client::new(over_ssh::settings(access.config.clone(), &context.paths))?, &access.target);
        let reporter = &context.reporter;
        let mut session = Box::pin(client.connect(target)).await;
        if session.as_ref().is_err_and(|error| error.password_method().is_some()) && reporter.is_interactive() {
            client.set_password(reporter.password(&format!("Password to log in to {target}"))?);
            session = Box::pin(client.connect(target)).await;
        }
        let session = session.map_err(|error| ssh_failure(&error))?;

        let password = std::env::var(SUDO_PASSWORD).ok().map(Redacted::new).or_else(|| client.password());
        let mut root = Box::pin(session.as_root(password.as_ref())).await;
        if root.as_ref().is_err_and(|error| error.problem == Problem::SudoPassword) {
            if !reporter.is_interactive() {
                let hint = format!("run the command in a terminal, or set {SUDO_PASSWORD}");
                return Err(Failure::usage(format!("{target}: {}", Problem::SudoPassword), hint));
            }
            let password = reporter.password(&format!("Password for sudo on {target}"))?;
            root = Box::pin(session.as_root(Some(&password))).await;
        }
        let root = root.map_err(|error| ssh_failure(&error))?;
        let operator = access.operator.clone().unwrap_or_else(|| over_ssh::person(&root.resolved().user));
        Ok(Self { root, _client: client, operator })
    }

    /// The account that has logged in.
    pub(super) fn account(&self) -> &str {
        &self.root.resolved().user
    }

    pub(super) fn name(&self) -> &str {
        &self.root.target().host
    }

    /// The script can call the functions of `host.sh`.
    pub(super) async fn run(&self, script: &str) -> Result<Output, Failure> {
        let script = format!("program={PROGRAM} state={STATE} caller={}\n{FUNCTIONS}{script}", quote(&self.operator));
        Box::pin(self.root.run(&script)).await.map_err(|error| ssh_failure(&error))
    }

    pub(super) async fn text(&self, script: &str) -> Result<String, Failure> {
        self.run(script).await?.text().map_err(|error| ssh_failure(&error))
    }

    pub(crate) async fn order<T: DeserializeOwned>(&self, order: &Order) -> Result<T, Failure> {
        let order = serde_json::to_string(order).map_err(anyhow::Error::from)?;
        let output = self.run(&format!("printf %s {} | muster controller-order", quote(&order))).await?;
        let Ok(answer) = serde_json::from_slice::<Result<T, Refusal>>(&output.stdout) else {
            let message =
                format!("the controller's program on {} gives no answer: {}", self.name(), output.stderr.trim());
            return Err(Failure::new(message, "`muster upgrade` gives it this program", ExitStatus::FAILED));
        };
        answer.map_err(|Refusal { message, hint, status }| {
            Failure::new(format!("{}: {message}", self.name()), hint, ExitStatus(status))
        })
    }

    pub(super) async fn examine(&self) -> Result<Facts, Failure> {
        let text = self.text("examine").await?;
        let has = |word: &str| text.lines().any(|line| line == word);
        Ok(Facts {
            has_systemd: has("systemd"),
            has_ssh_client: has("ssh"),
            is_node: has("node"),
            has_controller: has("controller"),
            has_unit: has("unit"),
            has_other_state: has("other-state"),
            has_backup_key: has("backup-key"),
            has_time_zones: has("time-zones"),
        })
    }

    /// Copies this program to the host, with the builds for other processors that are at hand.
    pub(super) async fn install_program(&self) -> Result<(), Failure> {
        let programs = Programs::new(std::env::current_exe()?);
        programs.check()?;
        let machine = self.text("uname -m").await?.trim().to_owned();
        let missing =
            |reason| Failure::usage(format!("no program for {}: {reason}", self.name()), muster_provider::PROGRAM_HINT);
        let own = programs.for_machine(&machine).await.map_err(missing)?;
        self.text("prepare").await?;
        self.send(&own, PROGRAM, 0o755).await?;
        for other in ARCHITECTURES.into_iter().filter(|other| *other != machine) {
            if let Ok(payload) = programs.for_machine(other).await {
                self.send(&payload, &format!("{PROGRAM}-{other}"), 0o755).await?;
            }
        }
        self.text("label_program").await.map(drop)
    }

    /// Starts the controller unless it runs. An existing unit stays as it is.
    pub(super) async fn start(&self) -> Result<(), Failure> {
        let unit = if self.examine().await?.has_unit { String::new() } else { unit(&[]) };
        self.text(&format!("start start {}", quote(&unit))).await.map(drop)
    }

    /// Restarts it with these further arguments of `muster serve`.
    pub(super) async fn restart_with(&self, arguments: &[String]) -> Result<(), Failure> {
        self.text(&format!("start restart {}", quote(&unit(arguments)))).await.map(drop)
    }

    pub(super) async fn send(&self, payload: &Payload, path: &str, mode: u32) -> Result<(), Failure> {
        let to = RemoteFile { path: path.to_owned(), mode };
        Box::pin(self.root.send(payload, &to)).await.map(drop).map_err(|error| ssh_failure(&error))
    }

    /// Moves a file of the host to this computer, where it appears only when it is complete.
    pub(super) async fn take(&self, path: &str, to: &Path) -> Result<(), Failure> {
        let path = quote(path);
        let mut copy = tempfile::NamedTempFile::new_in(muster_cluster::file::read::folder(to))?;
        for number in 0.. {
            let text =
                self.text(&format!("dd if={path} bs={PART_BYTES} skip={number} count=1 2>/dev/null | base64")).await?;
            let part = BASE64_STANDARD.decode(text.replace('\n', "")).map_err(anyhow::Error::from)?;
            if part.is_empty() {
                break;
            }
            copy.write_all(&part)?;
        }
        let expected = self.text(&format!("sha256sum <{path} && rm -f {path}")).await?;
        if !expected.starts_with(Payload::of_file(copy.path()).await?.sha256()) {
            return Err(Failure::new(
                format!("the copy of {path} is damaged"),
                "repeat the command",
                ExitStatus::FAILED,
            ));
        }
        copy.as_file().sync_all()?;
        copy.persist(to).map_err(|error| error.error)?;
        Ok(fs_err::File::open(muster_cluster::file::read::folder(to))?.sync_all()?)
    }
}

fn unit(arguments: &[String]) -> String {
    let escape = |word: &String| word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$");
    let arguments = arguments.iter().map(|word| format!("\"{}\" ", escape(word))).collect::<Vec<_>>().concat();
    UNIT.trim_end().replace("@PROGRAM@", PROGRAM).replace("@STATE@", STATE).replace("@ARGUMENTS@", &arguments)
}
