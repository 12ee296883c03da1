//! Turns the definition of a service into the commands that start, monitor and stop it.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_failover::{Kind, LOG_MARK, Program, replace_placeholder};
use muster_program::Finished;
use muster_types::Timestamp;
use muster_types::shell::quote;
use serde::{Deserialize, Serialize};

/// Readable by all users. Has a folder for each daemon's pid file.
pub(super) const RUN_FOLDER: &str = "/run/muster-services";
const HOST_NAME_LIMIT: Duration = Duration::from_mins(1);
const OCF_ROOT: &str = "/usr/lib/ocf";
const ENGINE: &str = "engine=$(command -v docker || command -v podman)";

/// One start of a service. Not `Debug`, because of the secrets.
#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    /// Its name in the file. Copies share it, since a node runs at most one.
    pub(super) service: String,
    /// Its name in the catalog.
    pub(super) instance: String,
    pub(super) node: String,
    pub(super) program: Program,
    /// `None`: do not start it, only make sure that it is stopped.
    pub(super) fence: Option<u64>,
    /// It was stopped when the node last looked, so nothing is done unless it is found running.
    pub(super) is_probe: bool,
    /// The services that must outlast it on this node.
    pub(super) requires: Vec<String>,
    /// How long its stop waits for those that require it.
    pub(super) dependents_ms: u64,
    pub(super) secrets: BTreeMap<String, String>,
    pub(super) log: PathBuf,
    /// The script that fails unless its data is present. It exists only on nodes with declared data.
    pub(super) data_guard: PathBuf,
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
        set("MUSTER_INSTANCE", &self.instance);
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
                let words = words.iter().map(|word| replace_placeholder(word, "PIDFILE", || pid_file.clone()));
                let words = words.map(|word| replace_placeholder(&word, "FQDN", || self.full_host_name()));
                let limiting = (files.len() + memory.len() > 0).then(|| shell(&format!("{files}{memory}exec \"$@\"")));
                limiting.into_iter().flatten().chain(words).collect()
            }
            Kind::Unit { name } => shell(&format!("systemctl restart -- {}", quote(name))),
            Kind::Ocf { agent, .. } => shell(&format!("{files}{memory}exec {} start", ocf_program(agent))),
            Kind::Container { image, words } => {
                let mut all = shell(&format!(
                    "{ENGINE} || {{ echo 'neither docker nor podman is installed'; exit 127; }}; exec \"$engine\" \"$@\""
                ));
                // The output goes to our log; the engine's own would grow without a limit.
                all.extend(["run", "--rm", "--init", "--network=host", "--log-driver=none"].map(str::to_owned));
                all.extend(self.program.options.volumes.iter().map(|volume| format!("--volume={volume}")));
                all.extend(self.program.options.stop_signal.iter().map(|signal| format!("--stop-signal={signal}")));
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

    fn full_host_name(&self) -> String {
        let hostname = muster_program::command("hostname", &["-f"]);
        let asked = muster_program::Program::new(hostname, HOST_NAME_LIMIT).run_blocking();
        let full = asked.ok().filter(Finished::is_success).map(|asked| asked.text().trim().to_owned());
        let short = || nix::unistd::gethostname().ok()?.into_string().ok();
        full.filter(|name| name.contains('.') && !name.starts_with("localhost"))
            .or_else(short)
            .unwrap_or_else(|| self.node.clone())
    }

    /// Succeeds while an OCF resource is active.
    pub(super) fn monitor_script(&self) -> Option<String> {
        let Kind::Ocf { agent, .. } = &self.program.kind else { return None };
        Some(format!("[ -x {0} ] && {0} monitor", ocf_program(agent)))
    }

    /// Stops it in an orderly way. Processes that are left get the stop signal.
    pub(super) fn stop_script(&self) -> Option<String> {
        self.program.options.stop_command.clone().or_else(|| match &self.program.kind {
            Kind::Ocf { agent, .. } => Some(format!("{} stop", ocf_program(agent))),
            // The engine knows the image's stop signal. It would kill silently, so its own limit is longer than ours.
            Kind::Container { .. } => {
                let seconds = self.program.stop_timeout_ms / 1000 + 10;
                Some(format!("{ENGINE} && \"$engine\" stop -t {seconds} {} >/dev/null 2>&1; true", self.container()))
            }
            _ => None,
        })
    }

    /// Stops an OCF resource or a container by force. Succeeds only if it is not running afterwards.
    pub(super) fn kill_script(&self) -> Option<String> {
        match &self.program.kind {
            Kind::Command { .. } | Kind::Daemon { .. } | Kind::Unit { .. } => None,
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
    format!("\"$OCF_ROOT\"/resource.d/{}", quote(&agent.replace(':', "/")))
}
