//! Finds sandbox nodes and test hosts by their first processes, and reaches them without their agents.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use muster_testkit::{Output, PATIENCE, Running, wait_for};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A running machine, whose root is an overlay.
#[derive(Debug)]
pub(crate) struct Machine {
    /// The node that it is, or that it is meant for.
    pub(crate) node: String,
    pid: i32,
    /// The layer with every path that was written on the machine.
    pub(super) upper: PathBuf,
    /// The layers with which the machine began, the highest first.
    pub(super) lower: Vec<PathBuf>,
}

impl Machine {
    /// The machines that keep their files below a folder, sorted by node.
    pub(crate) fn all_below(folder: &Path) -> Vec<Self> {
        // A link is much cheaper to read than the status of a process.
        let own = fs_err::read_link("/proc/self/ns/pid").unwrap();
        let is_inside = |pid: &i32| fs_err::read_link(format!("/proc/{pid}/ns/pid")).is_ok_and(|other| other != own);
        let mut machines: Vec<Self> =
            process_ids().filter(is_inside).filter_map(|pid| Self::with_first_process(pid, folder)).collect();
        machines.sort_by(|one, other| one.node.cmp(&other.node));
        machines
    }

    fn with_first_process(pid: i32, folder: &Path) -> Option<Self> {
        let status = fs_err::read_to_string(format!("/proc/{pid}/status")).ok()?;
        if !status_field(&status, "NSpid:")?.ends_with("\t1") {
            return None;
        }

        // The root of a container on a machine may be a folder of that machine's root.
        if !fs_err::read_to_string(format!("/proc/{pid}/mountinfo")).ok()?.contains(" / / ") {
            return None;
        }

        let mounts = fs_err::read_to_string(format!("/proc/{pid}/mounts")).ok()?;
        let root = mounts.lines().find_map(|line| line.strip_prefix("overlay / overlay "))?;
        let option = |name: &str| root.split([',', ' ']).find_map(|option| option.strip_prefix(name));
        let upper = option("upperdir=").filter(|upper| Path::new(upper).starts_with(folder))?;
        // Only the parent's mount namespace may have the layers.
        let parent = status_field(&status, "PPid:")?;
        let of_parent = |layer: &str| PathBuf::from(format!("/proc/{parent}/root{layer}"));
        let upper = of_parent(upper);
        let lower = option("lowerdir=")?.split(':').map(of_parent).collect();

        let node = match upper.parent()?.file_name()?.to_str()? {
            "a1" => "a-1",
            "a2" => "a-2",
            "a3" => "b-1",
            machine_id => machine_id.rsplit_once('-')?.0,
        };
        Some(Self { node: node.to_owned(), pid, upper, lower })
    }

    /// The folder of its first process in `/proc`.
    pub(super) fn proc(&self) -> PathBuf {
        format!("/proc/{}", self.pid).into()
    }

    /// The path by which this process reaches an absolute path of the machine.
    pub(crate) fn path(&self, inside: &str) -> PathBuf {
        format!("/proc/{}/root{inside}", self.pid).into()
    }

    pub(super) fn read(&self, inside: &str) -> io::Result<String> {
        fs_err::read_to_string(self.path(inside))
    }

    /// The folder in `/proc` and the command line of each of its processes.
    pub(crate) fn processes(&self) -> io::Result<Vec<(PathBuf, String)>> {
        let mut processes = Vec::new();
        for entry in fs_err::read_dir(self.path("/proc"))?.flatten() {
            let is_process = entry.file_name().as_encoded_bytes()[0].is_ascii_digit();
            if is_process && let Ok(command) = fs_err::read_to_string(entry.path().join("cmdline")) {
                processes.push((entry.path(), command.replace('\0', " ").trim().to_owned()));
            }
        }
        Ok(processes)
    }

    /// Runs a script on the machine as root.
    pub(crate) fn run(&self, script: &str) -> Output {
        self.enter(&["--mount", "--uts", "--net", "--pid", "--root", "--wd", "sh", "-ec", script])
    }

    /// Runs `nsenter` for the machine.
    pub(super) fn enter(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new("nsenter");
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(["--target", &self.pid.to_string()]).args(arguments);
        Running::start(command).wait()
    }

    /// Moves this thread into the machine's network.
    pub(crate) fn enter_network(&self) {
        let network = fs_err::File::open(self.proc().join("ns/net")).unwrap();
        setns(network.file(), CloneFlags::CLONE_NEWNET).unwrap();
    }

    pub(crate) fn set_link(&self, state: &str) {
        self.enter(&["--net", "ip", "link", "set", "eth0", state]).success();
    }

    pub(crate) fn cut_power(&self) {
        kill(Pid::from_raw(self.pid), Signal::SIGKILL).unwrap();
        wait_for("the end of the machine", PATIENCE, || (!self.proc().exists()).then_some(()));
    }
}

fn process_ids() -> impl Iterator<Item = i32> {
    fs_err::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The rest of the line that begins with `name`, in a file such as `/proc/PID/status`.
pub(super) fn status_field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}
