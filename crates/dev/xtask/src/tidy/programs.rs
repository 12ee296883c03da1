//! Checks that services and other code on nodes start programs only through `muster-program`, and call `systemctl` only through its wrapper.

use super::file::File;

/// The folders with code that runs on nodes.
const FOLDERS: [&str; 4] = [
    "crates/services",
    "crates/adapters/executor/src",
    "crates/adapters/gossip",
    "crates/adapters/providers/metal/src/guest",
];

/// A way to do a job without the one mechanism for it.
struct Rule {
    patterns: &'static [&'static str],
    /// The patterns count only in files with one of these texts, since other types have methods of the same names.
    signs: &'static [&'static str],
    advice: &'static str,
    /// The ends of the paths of files, each with its reason.
    exceptions: &'static [(&'static str, &'static str)],
}

const RULES: [Rule; 2] = [
    Rule {
        patterns: &[".spawn()", ".output()", ".status()", ".spawn(command)", "tokio::process"],
        signs: &["process::", "command("],
        advice: "use `muster_program::Program`, which has a time limit and owns the program's processes",
        exceptions: &[
            ("agent/src/relay/desktop.rs", "x11vnc lasts as long as the user's connection, which is its input"),
            ("agent/src/services/process.rs", "the watchdog owns the processes of a service, and waits with its lease"),
            ("agent/src/vpn/mod.rs", "the tunnel outlives the agent"),
            (
                "gossip/src/handlers/run.rs",
                "as in Serf, a handler outlives the agent, and holds both ends of its output",
            ),
            ("backup-runner/src/restic.rs", "the output of restic is a stream without a limit"),
            ("backup-runner/src/test_restore.rs", "it reads the beginning of such a stream"),
            ("files/src/local_commands.rs", "the user's command needs the user's terminal"),
        ],
    },
    Rule {
        patterns: &["\"systemctl\"", "/systemctl\""],
        signs: &["systemctl"],
        advice: "use `muster_program::Systemctl`",
        exceptions: &[("trial/setters.rs", "it looks for the name in the commands of users")],
    },
];

pub(super) fn complaints(files: &[File]) -> Vec<String> {
    files.iter().flat_map(|file| RULES.iter().flat_map(|rule| rule.complaints_of(file))).collect()
}

impl Rule {
    fn complaints_of(&self, file: &File) -> Vec<String> {
        let is_test = file.path.iter().any(|part| part == "tests" || part == "tests.rs");
        if is_test || !FOLDERS.iter().any(|folder| file.path.starts_with(folder)) {
            return Vec::new();
        }
        let path = file.path.display();
        let breaches = self.breaches(&file.text);
        match self.exceptions.iter().find(|(name, _)| file.path.ends_with(name)) {
            Some((_, reason)) if breaches.is_empty() => {
                vec![format!("{path}: its exception in tidy/programs.rs is no longer needed: {reason}")]
            }
            Some(_) => Vec::new(),
            None => breaches.into_iter().map(|number| format!("{path}:{number}: {}", self.advice)).collect(),
        }
    }

    /// The numbers of the lines.
    fn breaches(&self, text: &str) -> Vec<usize> {
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        if !self.signs.iter().any(|sign| product.contains(sign)) {
            return Vec::new();
        }
        let is_breach = |line: &str| {
            // Only `tokio::process` has async methods of these names for programs.
            let code = line.replace("().await", "");
            !code.trim_start().starts_with("//") && self.patterns.iter().any(|pattern| code.contains(pattern))
        };
        product.lines().zip(1..).filter(|(line, _)| is_breach(line)).map(|(_, number)| number).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(path: &str, text: &str) -> usize {
        complaints(&[File { path: path.into(), text: text.to_owned() }]).len()
    }

    #[test]
    fn a_second_way_is_reported_only_in_the_code_of_nodes() {
        for text in [
            "use std::process::Command;\nCommand::new(\"ls\").output()",
            "subprocess::command(program, &[])\n    .status()",
            "use tokio::process::Command;",
            "machine.find(\"systemctl\")",
        ] {
            assert_eq!(count("crates/services/agent/src/a.rs", text), 1, "{text}");
            assert_eq!(count("crates/adapters/providers/metal/src/guest/a.rs", text), 1, "{text}");
            assert_eq!(count("crates/services/agent/src/tests/a.rs", text), 0, "{text}");
            assert_eq!(count("crates/clients/program/src/a.rs", text), 0, "{text}");
        }
    }

    #[test]
    fn other_methods_of_these_names_pass() {
        for text in ["response.status()", "use std::process::Command;\nlink.status().await"] {
            assert_eq!(count("crates/services/agent/src/a.rs", text), 0, "{text}");
        }
    }

    #[test]
    fn an_exception_holds_only_while_it_is_needed() {
        assert_eq!(count("crates/services/agent/src/vpn/mod.rs", "use tokio::process::Command;"), 0);
        assert_eq!(count("crates/services/agent/src/vpn/mod.rs", "fn start() {}"), 1);
    }
}
