//! Turns the definition of a service into the commands that start, monitor and stop it.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use muster_failover::{Kind, LOG_MARK, Program};
use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

/// Readable by all users. Has a folder for each daemon's pid file.
pub(super) const RUN_FOLDER: &str = "/run/muster-services";
const OCF_ROOT: &str = "/usr/lib/ocf";
const ENGINE: &str = "engine=$(command -v docker || command -v podman)";

/// One start of a service. Not `Debug`, because of the secrets.
#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) service: String,
    pub(super) node: String,
    pub(super) program: Program,
    /// `None`: do not start it, only make sure that it is stopped.
    pub(super) fence: Option<u64>,
    pub(super) secrets: BTreeMap<String, String>,
    pub(super) log: PathBuf,
}

impl Job {
    /// Writes a line of our own to the log of the service. A full disk does not affect the service.
    pub(super) fn note(&self, text: &str) {
        let line = format!("{LOG_MARK}{} {:.3} {}: {text}\n", self.fence.unwrap_or(0), Timestamp::now(), self.node);
        muster_stdx::append_private(&self.log).and_then(|mut log| log.write_all(line.as_bytes())).ok();
    }

    /// The variables of the service, without those of its user.
    pub(super) fn environment(&self) -> BTreeMap<String, String> {
        let mut all = self.program.env.clone();
        let secrets = self.program.secrets.iter();
        all.extend(secrets.filter_map(|(variable, name)| Some((variable.clone(), self.secrets.get(name)?.clone()))));
        let mut set = |name: &str, value: &str| all.insert(name.to_owned(), value.to_owned());
        set("MUSTER_SERVICE", &self.service);
        set("MUSTER_NODE", &self.node);
        set("MUSTER_FENCE", &self.fence.unwrap_or(0).to_string());
        if let Kind::Ocf { agent, params } = &self.program.kind {
            let (provider, kind) = agent.split_once(':').unwrap_or_default();
            set("OCF_ROOT", self.program.env.get("OCF_ROOT").map_or(OCF_ROOT, String::as_str));
            set("OCF_RA_VERSION_MAJOR", "1");
            set("OCF_RA_VERSION_MINOR", "1");
            set("OCF_RESOURCE_INSTANCE", &self.service);
            set("OCF_RESOURCE_PROVIDER", provider);
            set("OCF_RESOURCE_TYPE", kind);
            set("OCF_RESKEY_CRM_meta_timeout", &self.program.stop_timeout_ms.to_string());
            for (name, value) in params {
                set(&format!("OCF_RESKEY_{name}"), value);
            }
        }
        all
    }

    /// The folder for `PIDFILE`, and for the variables of a unit.
    pub(super) fn run_folder(&self) -> PathBuf {
        Path::new(RUN_FOLDER).join(&self.service)
    }

    pub(super) fn pid_file(&self) -> Option<PathBuf> {
        let Kind::Daemon { pid_file, .. } = &self.program.kind else { return None };
        Some(pid_file.as_ref().map_or_else(|| self.run_folder().join("pid"), PathBuf::from))
    }

    pub(super) fn start_words(&self) -> Vec<String> {
        let Program { open_files_max, memory_bytes_max, .. } = self.program;
        let files = open_files_max.map(|files| format!("ulimit -n {files} && ")).unwrap_or_default();
        let memory = memory_bytes_max.map(|bytes| format!("ulimit -d {} && ", bytes >> 10)).unwrap_or_default();
        match &self.program.kind {
            Kind::Command { words } | Kind::Daemon { words, .. } => {
                let pid_file = self.pid_file().unwrap_or_default().display().to_string();
                let host =
                    nix::unistd::gethostname().map_or(self.node.clone(), |name| name.to_string_lossy().into_owned());
                let words = words.iter().map(|word| word.replace("PIDFILE", &pid_file).replace("FQDN", &host));
                let limiting = (files.len() + memory.len() > 0).then(|| shell(&format!("{files}{memory}exec \"$@\"")));
                limiting.into_iter().flatten().chain(words).collect()
            }
            Kind::Unit { name } => shell(&format!("systemctl restart -- {}", quoted(name))),
            Kind::Ocf { agent, .. } => shell(&format!("{files}{memory}exec {} start", ocf_program(agent))),
            Kind::Container { image, words } => {
                let mut all = shell(&format!(
                    "{ENGINE} || {{ echo 'neither docker nor podman is installed'; exit 127; }}; exec \"$engine\" \"$@\""
                ));
                all.extend(["run", "--rm", "--init", "--network=host"].map(str::to_owned));
                all.push(format!("--name={}", self.container()));
                // Only names: the values would be visible in the list of processes.
                all.extend(self.environment().keys().map(|name| format!("--env={name}")));
                all.extend(self.program.user.iter().map(|user| format!("--user={user}")));
                all.extend(self.program.cwd.iter().map(|cwd| format!("--workdir={cwd}")));
                all.extend(open_files_max.map(|files| format!("--ulimit=nofile={files}")));
                all.extend(memory_bytes_max.map(|bytes| format!("--memory={bytes}")));
                all.extend(["--".to_owned(), image.clone()]);
                all.extend(words.iter().cloned());
                all
            }
        }
    }

    /// Succeeds while the service runs; for those that are not watched as a process.
    pub(super) fn monitor_script(&self) -> Option<String> {
        match &self.program.kind {
            Kind::Unit { name } => Some(format!("systemctl is-active --quiet -- {}", quoted(name))),
            Kind::Ocf { agent, .. } => Some(format!("{} monitor", ocf_program(agent))),
            _ => None,
        }
    }

    /// Stops it in an orderly way; others get SIGTERM.
    pub(super) fn stop_script(&self) -> Option<String> {
        match &self.program.kind {
            Kind::Unit { name } => Some(format!("systemctl stop -- {}", quoted(name))),
            Kind::Ocf { agent, .. } => Some(format!("{} stop", ocf_program(agent))),
            _ => None,
        }
    }

    /// Stops at once what is not a descendant of the watchdog. Succeeds only if the service is not running afterwards.
    pub(super) fn kill_script(&self) -> Option<String> {
        match &self.program.kind {
            Kind::Command { .. } | Kind::Daemon { .. } => None,
            Kind::Unit { name } => Some(format!(
                "[ -d /run/systemd/system ] || exit 0
                 {{ systemctl kill --signal=KILL -- {0}; systemctl stop -- {0}; }} 2>/dev/null
                 case $(systemctl is-active -- {0}) in inactive|failed) ;; *) exit 1;; esac",
                quoted(name)
            )),
            // The exit codes of the standard for wrong arguments, not installed, not configured, and not running.
            Kind::Ocf { agent, .. } => Some(format!(
                "[ -x {0} ] || exit 0; {0} stop && exit 0; {0} monitor; case $? in 2|5|6|7) ;; *) exit 1;; esac",
                ocf_program(agent)
            )),
            Kind::Container { .. } => Some(format!(
                "{ENGINE} || exit 0; \"$engine\" kill {0} >/dev/null 2>&1; \"$engine\" rm --force {0} >/dev/null 2>&1
                 left=$(\"$engine\" ps --quiet --filter 'name=^{0}$') && [ -z \"$left\" ]",
                self.container()
            )),
        }
    }

    fn container(&self) -> String {
        format!("muster-{}-{}", self.node, self.service)
    }
}

/// Further words become the arguments of the script.
pub(super) fn shell(script: &str) -> Vec<String> {
    ["/bin/sh", "-c", script, "sh"].map(str::to_owned).to_vec()
}

fn ocf_program(agent: &str) -> String {
    format!("\"$OCF_ROOT\"/resource.d/{}", quoted(&agent.replace(':', "/")))
}

pub(super) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', "'\\''"))
}
