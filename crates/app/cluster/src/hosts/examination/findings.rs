//! Says what follows for Muster from the facts about a host.

use std::collections::BTreeMap;

use muster_app::env::SUDO_PASSWORD;
use muster_provider::Finding;
use muster_recipe::{Recipe, Support, System};
use muster_ssh::{CLOCK_MAX, Problem, SshError};
use muster_types::Timestamp;
use muster_types::host_facts::{Examined, Firewall, HostFacts as _, PackageManager, Selinux};

const KERNEL_MIN: [u32; 2] = [5, 4];
const UNUSABLE: &str = "it cannot become a node";

/// The output of `read.sh`.
pub(super) struct Answer {
    facts: Examined,
    values: BTreeMap<String, String>,
}

pub(super) fn of_refusal(error: &SshError) -> Finding {
    let found = error.problem.to_string();
    if error.problem == Problem::SudoPassword {
        let remedy = format!("run this in a terminal, or set {SUDO_PASSWORD}");
        return Finding::gap("log-in", found, "root's rights were not tried").remedy(remedy);
    }
    let hint = if error.problem == Problem::Failed { &error.detail } else { error.problem.hint() };
    Finding::bad("log-in", found, UNUSABLE).remedy(hint.replace("HOST", &error.host))
}

impl Answer {
    pub(super) fn parse(output: &str) -> Self {
        let values = output.lines().filter_map(|line| line.strip_prefix("has ")?.trim_end().split_once(' '));
        Self { facts: Examined::parse(output), values: values.map(|(key, value)| (key.into(), value.into())).collect() }
    }

    pub(super) fn is_member(&self) -> bool {
        self.has("cluster")
    }

    pub(super) fn has_firewall(&self) -> bool {
        matches!(self.facts.firewalls().first(), Some(Firewall::Firewalld | Firewall::Ufw))
    }

    pub(super) fn findings(&self, recipes: &[Recipe]) -> Vec<Finding> {
        let system = System::of_fact(&self.facts.system());
        let name = system.as_ref().map_or_else(|| "unknown".to_owned(), System::to_string);
        let mut findings = vec![
            Finding::good("system", name),
            self.kernel(),
            self.processor(),
            self.init(),
            self.packages(),
            self.sshd(),
        ];
        findings.extend(self.values.get("sudo").map(|version| Finding::good("sudo", version)));
        findings.extend([self.firewall(), self.selinux(), self.mounts(), self.cgroups(), self.clock()]);
        if self.is_member() {
            let finding = Finding::gap("cluster", "it belongs to one", "no other cluster or test can use it");
            findings.push(finding);
        }
        findings.extend(system.iter().flat_map(|system| of_recipes(recipes, system)));
        findings
    }

    fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    fn value(&self, key: &str) -> &str {
        self.values.get(key).map_or("unknown", String::as_str)
    }

    fn kernel(&self) -> Finding {
        let found = self.value("kernel");
        let version: Vec<u32> = found.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
        if version[..] < KERNEL_MIN[..] {
            return Finding::bad("kernel", found, "the agent needs Linux 5.4 or later").remedy("upgrade the system");
        }
        Finding::good("kernel", found)
    }

    fn processor(&self) -> Finding {
        match self.value("processor") {
            found if found == std::env::consts::ARCH => Finding::good("processor", found),
            found @ ("x86_64" | "aarch64") => {
                Finding::gap("processor", found, "it needs a second program").remedy(muster_provider::PROGRAM_HINT)
            }
            found => Finding::bad("processor", found, UNUSABLE),
        }
    }

    fn init(&self) -> Finding {
        if self.facts.has_systemd() {
            return Finding::good("init", format!("systemd {}", self.value("systemd")));
        }
        Finding::gap("init", "no systemd", "`units` and most recipes do not work")
    }

    fn packages(&self) -> Finding {
        match self.facts.package_manager() {
            None | Some(PackageManager::Rpm) => {
                Finding::gap("packages", "neither apt nor dnf", "you have to install them yourself")
            }
            Some(manager) if self.has("needrestart") => {
                Finding::good("packages", format!("{}, with needrestart", manager.program()))
            }
            Some(manager) => Finding::good("packages", manager.program()),
        }
    }

    fn sshd(&self) -> Finding {
        let found = format!("{}{}", self.value("sshd"), if self.has("socket") { ", started by a socket" } else { "" });
        if self.has("no_drop_ins") {
            return Finding::gap("sshd", found, "it would ignore the settings of `baseline` and `slurm`")
                .remedy("begin /etc/ssh/sshd_config with `Include /etc/ssh/sshd_config.d/*.conf`");
        }
        Finding::good("sshd", found)
    }

    fn firewall(&self) -> Finding {
        let settings = "set `open_firewall: true` under `ssh`, and for Slurm also `open_all_ports: true`";
        let (found, remedy) = match self.facts.firewalls().first() {
            None => return Finding::good("firewall", "none of firewalld, ufw and nftables.service"),
            Some(Firewall::Firewalld) => ("firewalld", settings),
            Some(Firewall::Ufw) => ("ufw", settings),
            Some(Firewall::Nftables) => ("nftables.service", "admit the other nodes in its rules"),
        };
        Finding::gap("firewall", found, "the nodes may not reach each other").remedy(remedy)
    }

    fn selinux(&self) -> Finding {
        match self.facts.selinux() {
            Selinux::Disabled => Finding::good("SELinux", "off"),
            Selinux::Permissive => Finding::good("SELinux", "permissive"),
            Selinux::Enforcing => Finding::gap("SELinux", "enforcing", "no recipe has been tested with it")
                .remedy("try `muster recipe test NAME --hosts` on spare hosts; `ausearch -m avc` shows denials"),
        }
    }

    fn mounts(&self) -> Finding {
        if self.has("noexec_agent") {
            Finding::bad("file systems", "noexec on /usr/local", UNUSABLE).remedy(Problem::NoExecute.hint())
        } else if self.has("noexec_jobs") {
            Finding::gap("file systems", "noexec in /var", "Slurm cannot run batch jobs")
                .remedy("set `SlurmdSpoolDir` in `extra_conf` to a folder that allows programs")
        } else {
            Finding::good("file systems", "they allow the programs of the agent and of jobs")
        }
    }

    fn cgroups(&self) -> Finding {
        if self.has("cgroup2") {
            return Finding::good("cgroups", "version 2");
        }
        Finding::gap("cgroups", "no version 2 with the controller for memory", "Slurm does not confine jobs")
    }

    fn clock(&self) -> Finding {
        match self.value("time").parse().map(|seconds| Timestamp::now().as_second().abs_diff(seconds)) {
            Ok(off) if off <= CLOCK_MAX.as_secs() => Finding::good("clock", format!("{off} s from this machine's")),
            Ok(off) => {
                Finding::bad("clock", format!("{} minutes off", off / 60), UNUSABLE).remedy(Problem::Clock.hint())
            }
            Err(_) => Finding::gap("clock", "unknown", "certificates may not be valid there"),
        }
    }
}

fn of_recipes(recipes: &[Recipe], system: &System) -> Vec<Finding> {
    let mut by_obstacle: BTreeMap<Option<String>, Vec<&str>> = BTreeMap::new();
    for recipe in recipes {
        let obstacle = match recipe.systems.supported.on(system) {
            Support::Tested => None,
            Support::Untested => Some("allowed, but untested on this system".to_owned()),
            Support::Refused(reason) => Some(format!("refused, since {reason}")),
        };
        by_obstacle.entry(obstacle).or_default().push(&recipe.name);
    }
    let findings = by_obstacle.into_iter().map(|(obstacle, names)| match obstacle {
        None => Finding::good("recipes", names.join(", ")),
        Some(obstacle) => Finding::gap("recipes", names.join(", "), obstacle),
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use muster_provider::Verdict;

    use super::*;

    #[test]
    fn obstacles_have_their_verdicts() {
        for (line, topic, verdict) in [
            ("has kernel 4.18.0-553.el8", "kernel", Verdict::Bad),
            ("has kernel 5.14.0-570.el9", "kernel", Verdict::Good),
            ("has noexec_agent yes", "file systems", Verdict::Bad),
            ("has noexec_jobs yes", "file systems", Verdict::Gap),
            ("has time 5", "clock", Verdict::Bad),
            ("fact /etc/ufw/ufw.conf|ENABLED=yes", "firewall", Verdict::Gap),
        ] {
            let findings = Answer::parse(line).findings(&[]);
            assert_eq!(findings.iter().find(|finding| finding.topic == topic).unwrap().verdict, verdict, "{line}");
        }
    }
}
