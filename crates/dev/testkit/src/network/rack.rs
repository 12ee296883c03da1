//! Runs `examples/metal/rack.py` beside a test, whose thread can enter the network of the rack's owner.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::servers::TOOLS;
use crate::{Network, require_networks, skipped};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../examples/metal/rack.py");

/// The script's help lists addresses and options. The rack ends when this is dropped.
pub struct Rack {
    child: Child,
    /// The process that stands in for the owner's command.
    owner: u32,
    folder: TempDir,
}

impl Rack {
    /// The script with the unpacked tools; the caller adds options, `--` and a command.
    pub fn command(folder: &Path) -> Command {
        require_networks();
        if ["usr/bin/ipmi_sim", "sushy/bin/python"].iter().any(|tool| !Path::new(TOOLS).join(tool).exists()) {
            skipped("ipmi_sim or sushy-tools is missing; `cargo xtask setup` installs them");
        }
        let mut command = Command::new("python3");
        command.arg(SCRIPT).arg(folder).args(["--tools", TOOLS]);
        command
    }

    /// Takes the script's options, separated by spaces.
    pub fn start(options: &str) -> Self {
        let folder = tempfile::tempdir().expect("there is a place for temporary files");
        let mut command = Self::command(folder.path());
        command.args(options.split_whitespace()).args(["--", "sh", "-c", "echo ready; read -r _"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python can be started");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("it is a pipe")).read_line(&mut line).expect("a pipe can be read");
        assert_eq!(line, "ready\n", "the rack has not started");
        let owner = shell_below(child.id()).expect("the rack runs the shell");
        Self { child, owner, folder }
    }

    pub fn network(&self) -> Network {
        Network::of(self.owner)
    }

    /// As `--do`, such as `cut-power` or `power 1`. Returns the answer.
    pub fn order(&self, words: &str) -> String {
        let mut control =
            UnixStream::connect(format!("/proc/{}/root/run/rack/control", self.owner)).expect("the rack runs");
        let mut answer = Vec::new();
        writeln!(control, "{words}").and_then(|()| control.read_to_end(&mut answer)).expect("the rack answers");
        let answer = String::from_utf8_lossy(&answer).trim_end().to_owned();
        assert!(!answer.starts_with("error: "), "{words}: {answer}");
        answer
    }

    /// A file of a machine, such as its disks `system` and `data`.
    pub fn file(&self, machine: usize, name: &str) -> PathBuf {
        self.folder.path().join(format!("m{machine}/{name}"))
    }

    /// What has happened to a machine, without the times.
    pub fn events(&self, machine: usize) -> Vec<String> {
        let text = fs_err::read_to_string(self.file(machine, "events")).expect("it exists");
        text.lines().filter_map(|line| Some(line.split_once(' ')?.1.to_owned())).collect()
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        // This closes the shell's input first.
        self.child.wait().ok();
    }
}

fn shell_below(process: u32) -> Option<u32> {
    let children = fs_err::read_to_string(format!("/proc/{process}/task/{process}/children")).ok()?;
    children.split_whitespace().filter_map(|child| child.parse().ok()).find_map(|child| {
        let is_shell =
            fs_err::read(format!("/proc/{child}/cmdline")).is_ok_and(|line| line.starts_with(b"sh\0-c\0echo"));
        if is_shell { Some(child) } else { shell_below(child) }
    })
}
