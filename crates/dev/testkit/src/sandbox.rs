//! A sandbox for the program: state, sockets and files in a temporary folder that is removed with all nodes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use muster_stdx::{FileLock, LockMode};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::run::{Output, Running};
use crate::traces::processes;
use crate::user::RunAs;
use crate::{Traces, user};

/// Environment variables that the program inherits from the test; all others are set here or unset.
const PASSED_ON: [&str; 3] = ["PATH", "RUST_BACKTRACE", "MUSTER_LOG"];
/// How long `ssh` may wait for a silent host: the program lets it send four keep-alive messages, 15 seconds apart.
const SSH_TIMEOUT: Duration = Duration::from_secs(90);

/// The environment in which a test runs the program. Remaining clusters are removed when this is dropped.
pub struct Sandbox {
    program: PathBuf,
    root: TempDir,
    /// Images and downloads shared by all tests; `None` if the sandbox has its own.
    images: Option<PathBuf>,
    /// The user that runs the program, if it is not the test's own user.
    user: Option<u32>,
    accounts: bool,
    state_home: parking_lot::Mutex<&'static str>,
    /// Further environment variables of the program.
    variables: Vec<(&'static str, String)>,
    /// Released when the nodes are gone: declared last, so that it is dropped last.
    _turn: FileLock,
}

impl Sandbox {
    /// Can run next to other sandboxes. `program` is the binary: `program!()` in its own crate's tests.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self::with_turn(program.into(), LockMode::Shared, user::asked())
    }

    /// Runs the program without root privileges, whoever runs the tests.
    pub fn of_plain_user(program: impl Into<PathBuf>) -> Self {
        Self::with_turn(program.into(), LockMode::Shared, user::plain())
    }

    /// Runs the program as a plain user without an entry in `/etc/passwd`.
    pub fn of_unnamed_user(program: impl Into<PathBuf>) -> Self {
        Self::with_turn(program.into(), LockMode::Shared, user::unnamed())
    }

    /// Excludes all other sandboxes of this user, in any process: for benchmarks. A test would wait for all others.
    pub fn alone(program: impl Into<PathBuf>) -> Self {
        Self::with_turn(program.into(), LockMode::Exclusive, user::asked())
    }

    fn with_turn(program: PathBuf, turn: LockMode, user: Option<u32>) -> Self {
        let program = fs_err::canonicalize(program).expect("the program is built");
        let turn = take_turn(turn);
        // Short, since the path of a socket is limited to 107 bytes.
        let root = tempfile::Builder::new().prefix("muster-").tempdir().expect("there is a place for temporary files");
        user::give(user, root.path());
        for folder in ["state", "run", "cache", "home", "work"] {
            let folder = root.path().join(folder);
            fs_err::create_dir(&folder).expect("a fresh folder takes folders");
            user::give(user, &folder);
        }
        // A plain user cannot start a program in another user's private folder.
        let program = if user.is_none() || is_open_to_all(&program) {
            program
        } else {
            let lent = root.path().join("muster");
            crate::copy_program(&program, &lent);
            lent
        };
        let variables = crate::stripped::search_path(&program).map(|path| ("PATH", path)).into_iter().collect();
        Self { program, root, images: None, user, accounts: true, state_home: "state".into(), variables, _turn: turn }
    }

    /// Uses the images shared by all tests. They are kept, so a test must only create images with names of its own.
    pub fn with_images(mut self) -> Self {
        self.images = Some(images_of(self.user));
        self
    }

    /// Runs as a plain user without subordinate ids, whose nodes have only the user root.
    pub fn with_one_account(mut self) -> Self {
        self.accounts = false;
        self
    }

    pub fn with_variable(mut self, name: &'static str, value: String) -> Self {
        self.set_variable(name, value);
        self
    }

    pub fn set_variable(&mut self, name: &'static str, value: String) {
        self.variables.push((name, value));
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// The working directory of all commands.
    pub fn work(&self) -> PathBuf {
        self.root().join("work")
    }

    /// The program's folder in `$XDG_STATE_HOME`.
    pub fn state(&self) -> PathBuf {
        self.root().join(*self.state_home.lock()).join("muster")
    }

    /// Gives all further commands another `$XDG_STATE_HOME` in the sandbox, as on another computer. The first is `state`.
    pub fn use_state_home(&self, name: &'static str) {
        *self.state_home.lock() = name;
    }

    /// The documents of the program's state.
    pub fn documents(&self) -> muster_store::Documents {
        muster_store_sql::documents(&self.state())
    }

    /// The program's folder in `$XDG_RUNTIME_DIR`.
    pub fn runtime(&self) -> PathBuf {
        self.root().join("run/muster")
    }

    /// Writes a file into the working directory of the commands.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.work().join(name);
        fs_err::create_dir_all(path.parent().expect("it is below the work folder")).expect("folders can be made");
        fs_err::write(&path, text).expect("a file can be written");
        for part in path.ancestors().take_while(|part| part.starts_with(self.work())) {
            user::give(self.user, part);
        }
        path
    }

    /// The program with this sandbox's environment, if it must be started by other means than `muster` and `start`.
    pub fn command<A: AsRef<std::ffi::OsStr>>(&self, arguments: &[A]) -> Command {
        self.command_of(&self.program, arguments)
    }

    /// The same for any program, which runs as this sandbox's user.
    pub(crate) fn command_of<A: AsRef<std::ffi::OsStr>>(&self, program: &Path, arguments: &[A]) -> Command {
        let lent = self.user.map(|user| RunAs { user, accounts: self.accounts });
        let mut command = user::command(lent, program, &self.root().join("lent"), &self.work());
        let passed_on = PASSED_ON.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command.args(arguments).env_clear().envs(passed_on);
        for (name, folder) in [
            ("HOME", "home"),
            ("XDG_STATE_HOME", *self.state_home.lock()),
            ("XDG_RUNTIME_DIR", "run"),
            ("XDG_CACHE_HOME", "cache"),
            ("XDG_CONFIG_HOME", "home/.config"),
        ] {
            command.env(name, self.root().join(folder));
        }
        // Most tests have no software whose failure could come late.
        command.env("MUSTER_ROLLOUT_WATCH", "100ms");
        // Workers have no container engine unless the test has started one.
        command.env("DOCKER_HOST", format!("unix://{}", self.root().join("no-engine.sock").display()));
        if let Some(images) = &self.images {
            command.env("MUSTER_IMAGES", images.join("images")).env("XDG_CACHE_HOME", images.join("cache"));
        }
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Starts a command in the background.
    pub fn start<A: AsRef<std::ffi::OsStr>>(&self, arguments: &[A]) -> Running {
        Running::start(self.command(arguments))
    }

    /// Runs a command and waits for its end.
    pub fn muster<A: AsRef<std::ffi::OsStr>>(&self, arguments: &[A]) -> Output {
        self.start(arguments).wait()
    }

    /// What currently exists on the machine because of this sandbox's clusters.
    pub fn traces(&self) -> Traces {
        Traces::take(&[&self.state(), &self.runtime()])
    }

    /// Clusters in the state, or with a folder.
    fn clusters(&self) -> Vec<String> {
        let listed = self.start(&["ls", "--json"]).wait();
        let document: serde_json::Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
        let known = document["clusters"].as_array().cloned().unwrap_or_default();
        let mut names: Vec<String> =
            known.iter().filter_map(|cluster| cluster["name"].as_str().map(str::to_owned)).collect();
        let folders = fs_err::read_dir(self.state().join("clusters")).into_iter().flatten().flatten();
        names.extend(folders.map(|entry| entry.file_name().to_string_lossy().into_owned()));
        names.sort();
        names.dedup();
        names
    }

    /// Removes all clusters and remaining processes. Returns a message for everything that should have been removed already.
    fn clean(&self) -> Vec<String> {
        let mut complaints = Vec::new();
        if self.state().exists() {
            for name in self.clusters() {
                let mut output = self.muster(&["down", &name, "--yes"]);
                // Released programs lack this option.
                if output.stderr.contains("--delete-backups") {
                    output = self.muster(&["down", &name, "--yes", "--delete-backups"]);
                }
                if output.code != 0 {
                    complaints.push(output.to_string());
                }
            }
        }
        let own = self.root().to_string_lossy().into_owned();
        wait_for_connections(&own);
        for process in processes().into_iter().filter(|process| process.command.contains(&own)) {
            complaints.push(format!("process {} outlived its cluster: {}", process.pid, process.command));
            // Its nodes end with it. It may have ended by itself since it was listed.
            kill(Pid::from_raw(process.pid), Signal::SIGKILL).ok();
        }
        complaints
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let cleaned = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.clean()));
        let complaints = cleaned.unwrap_or_else(|_| vec!["cleaning up panicked, see above".to_owned()]);
        // A second panic would abort the process and hide the first one.
        if !std::thread::panicking() {
            assert!(complaints.is_empty(), "the sandbox could not be cleaned:\n{}", complaints.join("\n"));
        }
    }
}

/// Gives the SSH connections of a sandbox time to end. Those of a killed program end when the host closes them, or when `ssh`
/// gives up on a host that is gone.
fn wait_for_connections(root: &str) {
    let is_connection = |command: &str| command.contains(root) && command.contains("ControlMaster=yes");
    let start = Instant::now();
    while start.elapsed() < SSH_TIMEOUT && processes().iter().any(|process| is_connection(&process.command)) {
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The folder with images and downloads shared by the tests of all crates, so that a base image is built only once. It can
/// be removed safely while no test is running.
pub fn images() -> PathBuf {
    images_of(user::asked())
}

/// Whether all users can access a file in its folder.
fn is_open_to_all(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    let is_open = |folder: &Path| fs_err::metadata(folder).is_ok_and(|folder| folder.permissions().mode() & 1 != 0);
    path.ancestors().skip(1).all(is_open)
}

fn images_of(user: Option<u32>) -> PathBuf {
    let name = user.map_or_else(|| "test-images".to_owned(), |user| format!("test-images-{user}"));
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target");
    fs_err::create_dir_all(&target).expect("the target folder can be made");
    let target = fs_err::canonicalize(target).expect("it was just made").join(&name);
    let folder = if user.is_none() || is_open_to_all(&target) { target } else { std::env::temp_dir().join(name) };
    fs_err::create_dir_all(&folder).expect("the target folder can be written");
    user::give(user, &folder);
    fs_err::canonicalize(folder).expect("it was just made")
}

/// A lock shared by all tests of this user, in any process: the kernel releases it when the process ends.
fn take_turn(turn: LockMode) -> FileLock {
    let path = std::env::temp_dir().join(format!("muster-testkit-{}.lock", nix::unistd::geteuid()));
    let file = fs_err::OpenOptions::new().create(true).truncate(false).write(true).open(path);
    let file = file.expect("there is a place for temporary files");
    FileLock::acquire(file, turn).expect("a lock can be waited for")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_see_the_sandbox_and_little_else() {
        let sandbox = Sandbox::new("/bin/sh");
        let file = sandbox.write("sub/x.txt", "hello");
        assert!(file.starts_with(sandbox.root()));
        let output = sandbox.muster(&["-c", "cat sub/x.txt; env | cut -d= -f1 | sort | tr '\\n' ' '"]).success();
        assert!(output.stdout.starts_with("hello"), "{output}");
        assert!(!output.stdout.contains("CARGO"), "{output}");
        assert!(output.stdout.contains("XDG_RUNTIME_DIR XDG_STATE_HOME"), "{output}");
    }

    #[test]
    fn a_process_that_outlives_its_cluster_is_ended_and_reported() {
        let sandbox = Sandbox::new("/usr/bin/tail");
        let running = sandbox.start(&["-f".as_ref(), sandbox.write("held", "").as_os_str()]);
        // A process has no command line for a moment while it executes its program.
        let own = sandbox.root().to_string_lossy().into_owned();
        crate::wait_for("the process's command line", std::time::Duration::from_secs(20), || {
            processes().iter().any(|process| process.command.contains(&own)).then_some(())
        });
        let complaints = sandbox.clean();
        assert!(complaints.len() == 1 && complaints[0].contains("outlived its cluster"), "{complaints:?}");
        assert_eq!(running.wait().code, 137);
        assert_eq!(sandbox.clean(), Vec::<String>::new());
    }
}
