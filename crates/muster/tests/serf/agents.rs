//! Serf agents, and both programs as their clients.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use muster_testkit::{Output, PATIENCE, Running, free_port, program, wait_for};
use nix::sys::signal::Signal;

/// Extracted by `cargo xtask setup`.
const REAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/usr/bin/serf");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    Real,
    Ours,
}

pub(crate) fn require_serf() {
    if !Path::new(REAL).exists() {
        muster_testkit::skipped("the real serf is not there: `cargo xtask setup` fetches it");
    }
}

impl Program {
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Real => REAL,
            Self::Ours => program!(),
        }
    }

    /// Both programs are called `serf`.
    pub(crate) fn command(self) -> Command {
        let mut command = Command::new(self.path());
        command.arg0("serf").env_remove("SERF_RPC_ADDR").env_remove("SERF_RPC_AUTH");
        command
    }

    pub(crate) fn run(self, arguments: &[&str]) -> Output {
        let mut command = self.command();
        command.args(arguments);
        Running::start(command).wait_within(PATIENCE)
    }
}

/// A running agent, which is killed when this is dropped.
pub(crate) struct Agent {
    pub(crate) bind: String,
    pub(crate) rpc: String,
    pub(crate) running: Running,
    /// Its arguments.
    words: Vec<String>,
}

impl Agent {
    pub(crate) fn start(program: Program, name: &str, arguments: &[&str]) -> Self {
        let start = || Self::try_start(program, name, arguments);
        (0..10).find_map(|_| start()).unwrap_or_else(|| panic!("the port of {name} was in use ten times"))
    }

    /// `None` if another process has taken one of the free ports meanwhile.
    fn try_start(program: Program, name: &str, arguments: &[&str]) -> Option<Self> {
        let [bind, rpc] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
        let words = [&["agent", "-node", name, "-bind", &bind, "-rpc-addr", &rpc], arguments].concat();
        let words = words.into_iter().map(str::to_owned).collect();
        Self::start_at(program, bind, rpc, words)
    }

    fn start_at(program: Program, bind: String, rpc: String, words: Vec<String>) -> Option<Self> {
        let mut command = program.command();
        command.args(&words);
        let mut running = Running::start(command);
        running.wait_line(PATIENCE, |line| line.contains("Log data will now stream"))?;
        Some(Self { bind, rpc, running, words })
    }

    /// Stops the agent like systemd, and starts this program with the same arguments.
    pub(crate) fn replaced_by(self, program: Program) -> Self {
        let Self { bind, rpc, running, words } = self;
        running.signal(Signal::SIGINT);
        running.wait().success();
        Self::start_at(program, bind, rpc, words).unwrap()
    }

    /// Runs a client command against this agent.
    pub(crate) fn ask(&self, program: Program, arguments: &[&str]) -> Output {
        let mut command = program.command();
        command.args(arguments).env("SERF_RPC_ADDR", &self.rpc);
        Running::start(command).wait_within(PATIENCE)
    }

    pub(crate) fn watch(&self, program: Program, arguments: &[&str]) -> Running {
        let mut command = program.command();
        command.args(arguments).env("SERF_RPC_ADDR", &self.rpc);
        Running::start(command)
    }

    /// Waits until the agent sees this many live members.
    pub(crate) fn wait_for_members(&self, count: usize) {
        wait_for("all members", PATIENCE, || {
            let members = self.ask(Program::Real, &["members", "-status=alive"]).success();
            (members.stdout.lines().filter(|line| line.contains("alive")).count() == count).then_some(())
        });
    }
}
