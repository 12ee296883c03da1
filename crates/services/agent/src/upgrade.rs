//! Tries a new agent after an upgrade, and returns the node to its former agent unless an operator reaches the new one.
//!
//! The owner keeps the former program on the node before it installs the new one. A new agent that fails just exits. Whatever
//! has started it starts it again, and the second start finds the mark of the first.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_api::upgrade::{FAILURE, FOLDER, FORMER};
use muster_program::{Program, command};
use muster_stdx::write_atomic;

/// How long a new agent waits for an operator.
const CONFIRM_WITHIN: Duration = Duration::from_secs(90);
/// The new agent has been started. The file has the reason if the agent has then failed.
const STARTED: &str = "started";
/// Puts back the files that migrations have rewritten.
const TAKE_BACK_MIGRATIONS: &str =
    "[ ! -d before-migration ] || { cp -a before-migration/. . && rm -f migrated && sync && rm -r before-migration; }";

/// The upgrade of this node, if one is unfinished.
pub struct Upgrade {
    state_dir: PathBuf,
    is_confirmed: AtomicBool,
}

/// Which agent has to run.
#[derive(Debug, PartialEq, Eq)]
pub enum Start {
    ThisAgent,
    FormerAgent(PathBuf),
}

impl Upgrade {
    pub fn of(state_dir: &Path) -> Self {
        Self { state_dir: state_dir.to_owned(), is_confirmed: AtomicBool::new(false) }
    }

    /// Called before the agent reads any of its files. `installed` is the path of this program.
    pub fn begin(&self, installed: &Path) -> io::Result<Start> {
        let former = self.path(FORMER);
        if !former.exists() || is_same_file(&former, installed) {
            return Ok(Start::ThisAgent);
        }
        if !self.path(STARTED).exists() {
            write_atomic(&self.path(STARTED), b"the new agent ended before the owner had reached it", 0o600)?;
            return Ok(Start::ThisAgent);
        }

        if !self.path(FAILURE).exists() {
            self.take_back_migrations()?;
            fs_err::copy(self.path(STARTED), self.path(FAILURE))?;
        }
        // A node whose installed program must stay, as for its provider or a controller, has a copy instead of a link.
        let Ok(beside_installed) = fs_err::read_link(&former) else { return Ok(Start::FormerAgent(former)) };
        fs_err::rename(beside_installed, installed)?;
        Ok(Start::FormerAgent(installed.to_owned()))
    }

    /// Replaces this process by the former agent. Returns only an error.
    pub fn run_former(&self, program: &Path, bootstrap: &str) -> io::Error {
        let file = self.path("bootstrap.json");
        match write_atomic(&file, bootstrap.as_bytes(), 0o600) {
            Ok(()) => Command::new(program).arg("machine-agent").arg(file).exec(),
            Err(error) => error,
        }
    }

    /// Records why the agent ends, if it is on trial.
    pub fn fail(&self, reason: &str) -> io::Result<()> {
        if self.is_on_trial() { write_atomic(&self.path(STARTED), reason.as_bytes(), 0o600) } else { Ok(()) }
    }

    /// Returns the reason when the agent is on trial, and no operator has reached it in time.
    pub async fn expiry(&self) -> String {
        if self.is_on_trial() {
            tokio::time::sleep(CONFIRM_WITHIN).await;
            if self.is_on_trial() {
                return format!("the owner did not reach the new agent within {} s", CONFIRM_WITHIN.as_secs());
            }
        }
        std::future::pending().await
    }

    /// Called before each request of an operator, since the former agent could not read what a request changes.
    pub(crate) fn confirm(&self) -> io::Result<()> {
        if self.is_confirmed.load(Ordering::Relaxed) {
            return Ok(());
        }
        // After a failure, this is the former agent, and the owner has yet to read the reason.
        if self.path(STARTED).exists() && !self.path(FAILURE).exists() {
            let former = self.path(FORMER);
            if former.exists() {
                fs_err::remove_file(fs_err::canonicalize(former)?)?;
            }
            fs_err::remove_dir_all(self.state_dir.join(FOLDER))?;
            fs_err::File::open(&self.state_dir)?.sync_all()?;
        }
        self.is_confirmed.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn is_on_trial(&self) -> bool {
        self.path(STARTED).exists() && self.path(FORMER).exists() && !self.path(FAILURE).exists()
    }

    fn take_back_migrations(&self) -> io::Result<()> {
        let mut shell = command("/bin/sh", &["-c", TAKE_BACK_MIGRATIONS]);
        shell.current_dir(&self.state_dir);
        let finished = Program::new(shell, Program::UNLIMITED).in_callers_group().run_blocking()?;
        if finished.is_success() {
            Ok(())
        } else {
            Err(io::Error::other(format!("cannot put back the files of the former agent: {}", finished.first_error())))
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.state_dir.join(FOLDER).join(name)
    }
}

/// Whether a process that outlives agents may keep running under this one.
pub(crate) fn is_current(release: &str) -> bool {
    release == muster_types::upgrade::RELEASE
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path| fs_err::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    identity(one) == identity(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host with the new program in place, and the former one beside it.
    fn host() -> (tempfile::TempDir, Upgrade, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let upgrade = Upgrade::of(folder.path());
        let installed = folder.path().join("muster");
        fs_err::create_dir(folder.path().join(FOLDER)).unwrap();
        fs_err::write(&installed, "new").unwrap();
        fs_err::write(installed.with_extension("former"), "former").unwrap();
        fs_err::os::unix::fs::symlink(installed.with_extension("former"), upgrade.path(FORMER)).unwrap();
        (folder, upgrade, installed)
    }

    #[test]
    fn an_agent_that_fails_gives_way_to_the_former_one_with_its_files() {
        let (folder, upgrade, installed) = host();
        assert_eq!(upgrade.begin(&installed).unwrap(), Start::ThisAgent);
        fs_err::create_dir(folder.path().join("before-migration")).unwrap();
        for (name, text) in [("before-migration/journal", "old"), ("journal", "converted"), ("migrated", "1")] {
            fs_err::write(folder.path().join(name), text).unwrap();
        }
        upgrade.fail("the disk is full").unwrap();

        assert_eq!(upgrade.begin(&installed).unwrap(), Start::FormerAgent(installed.clone()));
        assert_eq!(fs_err::read_to_string(&installed).unwrap(), "former");
        assert_eq!(fs_err::read_to_string(folder.path().join("journal")).unwrap(), "old");
        assert!(!folder.path().join("migrated").exists());
        assert_eq!(fs_err::read_to_string(upgrade.path(FAILURE)).unwrap(), "the disk is full");
    }

    #[test]
    fn an_agent_that_an_operator_has_reached_stays() {
        let (folder, upgrade, installed) = host();
        upgrade.begin(&installed).unwrap();
        upgrade.confirm().unwrap();

        assert_eq!(upgrade.begin(&installed).unwrap(), Start::ThisAgent);
        assert!(!folder.path().join(FOLDER).exists() && !installed.with_extension("former").exists());
    }

    #[test]
    fn a_node_without_an_installed_program_keeps_starting_its_copy_of_the_former_agent() {
        let (_folder, upgrade, installed) = host();
        fs_err::rename(installed.with_extension("former"), upgrade.path(FORMER)).unwrap();
        upgrade.begin(&installed).unwrap();

        for _ in 0..2 {
            assert_eq!(upgrade.begin(&installed).unwrap(), Start::FormerAgent(upgrade.path(FORMER)));
        }
        assert_eq!(fs_err::read_to_string(&installed).unwrap(), "new");

        // The former agent may have this code, too.
        assert_eq!(upgrade.begin(&upgrade.path(FORMER)).unwrap(), Start::ThisAgent);
        upgrade.confirm().unwrap();
        assert!(upgrade.path(FAILURE).exists());
    }
}
