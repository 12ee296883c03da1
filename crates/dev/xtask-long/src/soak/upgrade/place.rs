//! A sandbox with one cluster that the released program creates, and today's takes over.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use muster_testkit::{Output, Running, Sandbox, Traces, free_port};
use serde_json::Value;
use xtask::shell::{command, read};

use crate::soak::released::Released;

pub(super) const CLUSTER: &str = "moved";
/// Nodes that know each other, and one with a service behind a published port and a task queue with its worker. They are
/// started on every boot, because nodes of the image `host` have no service manager. `expires` adds a second process that
/// outlives `up`.
const FILE: &str = r#"cluster: moved
expires: 8h
groups:
  web:
    recipe: hello
    count: 2..4
    size: { memory: MEMORY }
    files: { /etc/message: MESSAGE }
    cloud_init:
      write_files: [{ path: /etc/notice, content: MESSAGE }]
  tasks:
    publish: ["PORT:8000"]
    cloud_init:
      bootcmd:
        - setsid python3 -m http.server --directory /etc >/dev/null 2>&1 </dev/null &
        - setsid /run/muster/bin/muster serve >/dev/null 2>&1 </dev/null &
        - setsid /run/muster/bin/muster worker >/dev/null 2>&1 </dev/null &
    health:
      ports: [8000]
      command: "/run/muster/bin/muster task workers --json | grep -q name"
"#;
const MEMORY: &str = "128M";
/// How long the service may take to answer.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

/// How today's program gets onto a machine that has the released one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Installation {
    /// To the same path, as by a package manager.
    Replaced,
    /// To another path, while the released supervisor still runs the released program.
    Beside,
}

pub(super) struct UpgradeSetup {
    sandbox: Sandbox,
    installation: Installation,
    released: PathBuf,
    today: PathBuf,
    pub(super) released_version: String,
    /// The size of the nodes in `web`.
    pub(super) memory: &'static str,
    /// The content of two files on these nodes.
    pub(super) message: &'static str,
    before: Traces,
    port: u16,
    /// The machine of each node, by name.
    machines: BTreeMap<String, String>,
    /// Commands that today's program has carried out.
    pub(super) commands: usize,
}

impl UpgradeSetup {
    pub(super) fn new(released: &Released, today: &Path, installation: Installation) -> Result<Self> {
        let (program, released) = match installation {
            Installation::Replaced => {
                let installed = released.program.with_file_name("installed").join("muster");
                install(&released.program, &installed)?;
                (installed.clone(), installed)
            }
            Installation::Beside => (today.to_owned(), released.program.clone()),
        };
        let printed = read(command(&released, &["--version"]))?;
        let released_version = printed.split_whitespace().nth(1).context("`--version` prints no number")?.to_owned();
        let sandbox = Sandbox::new(program);
        let place = Self {
            before: sandbox.traces(),
            sandbox,
            installation,
            released,
            released_version,
            memory: MEMORY,
            message: "as created",
            today: today.to_owned(),
            port: free_port(),
            machines: BTreeMap::new(),
            commands: 0,
        };
        place.write_file();
        Ok(place)
    }

    pub(super) fn write_file(&self) {
        self.write(FILE);
    }

    /// Writes the file with this path in the place of `/etc/message`.
    pub(super) fn write_with_path(&self, path: &str) {
        self.write(&FILE.replace("/etc/message", path));
    }

    fn write(&self, file: &str) {
        let text = file
            .replace("PORT", &self.port.to_string())
            .replace("MEMORY", self.memory)
            .replace("MESSAGE", self.message);
        self.sandbox.write("cluster.yaml", &text);
    }

    /// Puts today's program where the sandbox expects it.
    pub(super) fn install_today(&self) -> Result<()> {
        match self.installation {
            Installation::Replaced => install(&self.today, self.sandbox.program()),
            Installation::Beside => Ok(()),
        }
    }

    pub(super) fn create_with_released(&mut self) -> Result<()> {
        let up = self.released(&["up", "--json"]).success().any_json();
        self.created(&up, &self.released.clone())
    }

    pub(super) fn move_state_away(&self) -> Result<()> {
        let mut shell = command("sh", &["-c", r#"mv muster.db* documents.db* "$0""#]);
        shell.arg(self.sandbox.work()).current_dir(self.sandbox.state());
        read(shell).map(drop)
    }

    /// Remembers the machines, and submits the first task with the program that created the cluster.
    fn created(&mut self, up: &Value, program: &Path) -> Result<()> {
        ensure!(up["counts"]["created"] == 3, "the cluster was not created: {up:#}");
        self.machines = nodes(up).map(|node| (node.name.to_owned(), node.machine.to_owned())).collect();
        let words = ["exec", "tasks-1", "--", super::IN_NODE, "task", "submit", "--wait", "--", "echo", "kept"];
        let first = self.run(program, &words).success();
        ensure!(first.stdout.contains("kept"), "the first task failed: {first}");
        Ok(())
    }

    /// Runs a command of today's program, which must succeed, and returns its document.
    pub(super) fn today(&mut self, words: &[&str]) -> Result<Value> {
        self.commands += 1;
        let output = self.sandbox.muster(&[&["--json"], words].concat());
        ensure!(output.code == 0, "today's program failed: {output}");
        Ok(output.json())
    }

    pub(super) fn released(&self, words: &[&str]) -> Output {
        self.run(&self.released, words)
    }

    /// Runs any program in the environment of the sandbox.
    fn run(&self, program: &Path, words: &[&str]) -> Output {
        let usual = self.sandbox.command(words);
        let swap = |word: &OsStr| -> PathBuf {
            let is_program = word == self.sandbox.program().as_os_str();
            if is_program { program.to_owned() } else { word.into() }
        };
        let mut command = Command::new(swap(usual.get_program()));
        command.args(usual.get_args().map(swap)).env_clear();
        command.envs(usual.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.current_dir(self.sandbox.work());
        Running::start(command).wait()
    }

    /// Checks that the cluster has exactly these nodes, in this phase, on the same machines as before, and one supervisor.
    pub(super) fn check(&mut self, names: &[&str], phase: &str) -> Result<()> {
        self.commands += 1;
        let output = self.sandbox.muster(&["--json", "status"]);
        // 1: no node is ready.
        ensure!(output.code == i32::from(phase != "ready"), "`status` ended with another code: {output}");
        let status = output.json();
        let mut found: Vec<&str> = nodes(&status).map(|node| node.name).collect();
        found.sort_unstable();
        ensure!(found == names, "expected the nodes {names:?}: {status:#}");
        for node in nodes(&status) {
            ensure!(node.phase == phase, "{} should be {phase}: {status:#}", node.name);
            let machine = self.machines.entry(node.name.to_owned()).or_insert_with(|| node.machine.to_owned());
            ensure!(machine == node.machine, "{} was on {machine} before: {status:#}", node.name);
        }
        self.machines.retain(|name, _| names.contains(&name.as_str()));
        self.require_one_supervisor()
    }

    /// Checks that the agents of all nodes have this version.
    pub(super) fn check_agents(&mut self, version: &str) -> Result<()> {
        let status = self.today(&["status"])?;
        let matching = nodes(&status).filter(|node| node.agent == version).count();
        ensure!(matching == self.machines.len(), "all agents should have version {version}: {status:#}");
        Ok(())
    }

    fn require_one_supervisor(&self) -> Result<()> {
        let traces = self.sandbox.traces();
        let found: Vec<&str> =
            traces.names("process").into_iter().filter(|process| process.contains("muster shepherd --scope")).collect();
        ensure!(found.len() == 1, "expected one supervisor: {found:?}");
        Ok(())
    }

    /// Runs a command on nodes with today's program; returns what it printed, by node.
    pub(super) fn exec(&mut self, nodes: &[&str], words: &[&str]) -> Result<BTreeMap<String, String>> {
        let document = self.today(&[&["exec", &nodes.join(","), "--"], words].concat())?;
        let answers = document["nodes"].as_array().context("the document has nodes")?;
        let printed =
            |answer: &Value| Some((answer["node"].as_str()?.to_owned(), answer["stdout"].as_str()?.to_owned()));
        let printed: BTreeMap<String, String> = answers.iter().filter_map(printed).collect();
        ensure!(printed.len() == nodes.len(), "not every node answered: {document:#}");
        Ok(printed)
    }

    /// The answer of the service behind the published port.
    pub(super) fn fetch(&self, path: &str) -> Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).context("the port is not published")?;
        stream.set_read_timeout(Some(FETCH_TIMEOUT))?;
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).context("the service does not answer")?;
        Ok(answer)
    }

    /// Removes the cluster with today's program, and checks that nothing is left.
    pub(super) fn remove(&mut self) -> Result<()> {
        let count = self.machines.len();
        let down = self.today(&["down", CLUSTER, "--yes"])?;
        ensure!(down["counts"]["removed"] == count, "`down` did not remove {count} nodes: {down:#}");
        ensure!(down["leftovers"].as_array().is_some_and(Vec::is_empty), "`down` has left something: {down:#}");
        let left = self.before.difference(&self.sandbox.traces());
        // Network links of the machine may belong to others. The conversion of the state keeps a copy for the user,
        // and operators outlast clusters.
        let is_of_state = |line: &String| {
            ["/muster/before-format-", "/state/muster/controller"].iter().any(|path| line.contains(path))
        };
        let is_expected = |line: &String| line[2..].starts_with("link ") || is_of_state(line);
        let left: Vec<String> = left.into_iter().filter(|line| !is_expected(line)).collect();
        ensure!(left.is_empty(), "something is left on the machine:\n{}", left.join("\n"));
        Ok(())
    }
}

struct Node<'a> {
    name: &'a str,
    phase: &'a str,
    machine: &'a str,
    agent: &'a str,
}

/// The nodes in the document of `up` or `status`.
fn nodes(document: &Value) -> impl Iterator<Item = Node<'_>> {
    let nodes = document["nodes"].as_array().into_iter().flatten();
    nodes.map(|node| {
        let text = |key: &str| node[key].as_str().unwrap_or_default();
        Node { name: text("name"), phase: text("phase"), machine: text("id"), agent: text("agent") }
    })
}

/// Running programs keep their file, as with a package manager.
fn install(program: &Path, at: &Path) -> Result<()> {
    let folder = at.parent().context("a program is in a folder")?;
    fs_err::create_dir_all(folder)?;
    let copy = folder.join("muster.new");
    fs_err::copy(program, &copy)?;
    fs_err::rename(copy, at)?;
    Ok(())
}
