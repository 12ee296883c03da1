//! Finds secrets in the places that all accounts of a node can read: commands, units, and files that belong to the system.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::LazyLock;

use muster_cloudinit::plain_path;
use muster_doc::{Diagnostic, Span, Tree, codes, emit};
use regex::Regex;

use super::{Objection, list, text, value};
use crate::render::derived::is_derived;
use crate::render::dry::TRIAL_ADDRESS;
use crate::render::parts::Probe;
use crate::render::private_files::{appends, has_mode, has_secret, is_handler};

const USE_ENV: &str = "give it to the command under `env`, as in `{ command: …, env: { TOKEN: \"{{ secrets.token }}\" } }`, \
                       and let the program read that variable";
const USE_FILE: &str = "write it into a file under `files`, which is then private, and let the command read that file";
/// The keys of typed steps and of files that have shell text.
const COMMAND_KEYS: [&str; 5] = ["command", "test", "undo", "before", "validate"];
/// The commands of `once` and `publish` are scripts in these folders.
const SCRIPT_FOLDERS: [&str; 2] = ["/etc/muster/once", "/etc/muster/publish"];

/// Unit files and their drop-ins.
static UNIT_FILE: LazyLock<Regex> = LazyLock::new(|| {
    let types = "service|socket|timer|path|mount|automount|swap|slice|target";
    Regex::new(&format!(r"/systemd/(system|user)/([^/]+\.({types})|[^/]+\.d/[^/]+\.conf)$"))
        .expect("the expression is valid")
});

/// These addresses depend on the other groups of the file.
static TRIAL_ADDRESSES: LazyLock<Regex> = LazyLock::new(|| {
    let [a, b, c] = TRIAL_ADDRESS;
    Regex::new(&format!(r"\b{a}\.{b}\.{c}\.\d+")).expect("the expression is valid")
});

/// Collects the findings in the parts of one node.
#[derive(Default)]
pub(super) struct ExposedSecrets {
    found: Vec<Objection>,
    /// The files to which a secret is added, each with the place of that secret.
    additions: Vec<(String, Span)>,
    /// The files whose mode is given, or is private.
    with_mode: BTreeSet<String>,
}

impl ExposedSecrets {
    pub(super) fn examine(&mut self, part: &Tree, probe: Probe<'_>) {
        let files = list(part, "write_files").iter().filter(|file| has_mode(file));
        self.with_mode.extend(files.map(|file| plain_path(text(file, "path"))));
        let steps = ["reload", "steps"].map(|key| part.get("muster").map_or(&[][..], |own| list(own, key)));
        let attributes = steps.into_iter().flatten().filter(|step| value(step, "mode").is_some());
        self.with_mode.extend(attributes.map(|step| plain_path(text(step, "name"))));

        let Some(other) = probe.map(|probe| probe()) else { return };
        for section in ["bootcmd", "runcmd"] {
            for (item, other) in pairs(part, Some(&other), section) {
                if item.as_map().is_some() {
                    self.examine_commands(item, other, USE_ENV);
                } else if is_derived(item, other) {
                    self.add_command(item, USE_ENV);
                }
            }
        }
        for (file, other) in pairs(part, Some(&other), "write_files") {
            self.examine_file(file, other);
        }
        for (mount, _) in pairs(part, Some(&other), "mounts").filter(|(mount, other)| is_derived(mount, *other)) {
            let hint = "write it into a file under `files`, and name that file in an option such as `credentials=`";
            self.add("a file system has a secret, and all accounts can read /etc/fstab", hint, mount.span);
        }
        if let Some(own) = part.get("muster") {
            for (step, other) in ["reload", "steps"].into_iter().flat_map(|key| pairs(own, other.get("muster"), key)) {
                self.examine_step(step, other);
            }
        }
    }

    pub(super) fn objections(mut self) -> Vec<Objection> {
        for (path, span) in std::mem::take(&mut self.additions) {
            if !self.with_mode.contains(&path) {
                let message = format!("a secret is added to `{path}`, which other accounts may be able to read");
                let hint =
                    "give the entry a mode, such as `mode: \"0600\"`; in `write_files`, the key is `permissions`";
                self.add(&message, hint, span);
            }
        }
        self.found
    }

    fn examine_file(&mut self, file: &Tree, other: Option<&Tree>) {
        self.examine_commands(file, other, USE_FILE);
        let Some(content) = file.get("content").filter(|_| has_secret(file, other)) else { return };
        let path = plain_path(text(file, "path"));
        if is_handler(file) || SCRIPT_FOLDERS.iter().any(|folder| Path::new(&path).starts_with(folder)) {
            self.add_command(content, USE_FILE);
        } else if appends(file) || UNIT_FILE.is_match(&path) {
            self.add_text(path, content.span);
        } else {
            self.with_mode.insert(path);
        }
    }

    fn examine_step(&mut self, step: &Tree, other: Option<&Tree>) {
        let kind = text(step, "kind");
        self.examine_commands(step, other, if kind == "ensure" { USE_ENV } else { USE_FILE });
        if let Some(lines) = derived(step, other, "lines") {
            self.add_text(plain_path(text(step, "name")), lines.span);
        }
        if let Some(source) = derived(step, other, "source").filter(|_| kind == "repositories") {
            let hint = "write the login into a file of /etc/apt/auth.conf.d, under `files`";
            self.add("a repository has a secret, and all accounts can read the sources of apt", hint, source.span);
        }
    }

    fn examine_commands(&mut self, entry: &Tree, other: Option<&Tree>, hint: &str) {
        for command in COMMAND_KEYS.iter().filter_map(|key| derived(entry, other, key)) {
            self.add_command(command, hint);
        }
    }

    /// For a secret in a file that does not become private by itself, or whose mode does not help.
    fn add_text(&mut self, path: String, span: Span) {
        if UNIT_FILE.is_match(&path) {
            let message = format!("`{path}` has a secret, and `systemctl show` prints it for all accounts");
            let hint = "write it into a file of its own, and name that file in `EnvironmentFile=` or `LoadCredential=`";
            self.add(&message, hint, span);
        } else {
            self.additions.push((path, span));
        }
    }

    fn add_command(&mut self, command: &Tree, hint: &str) {
        let message = "a command has a secret, and all accounts can see the arguments of processes";
        let diagnostic = diagnostic(message, hint, command.span);
        let command = TRIAL_ADDRESSES.replace_all(&emit(command), "").into_owned();
        self.found.push(Objection { diagnostic, command: Some(command) });
    }

    fn add(&mut self, message: &str, hint: &str, span: Span) {
        self.found.push(diagnostic(message, hint, span).into());
    }
}

fn diagnostic(message: &str, hint: &str, span: Span) -> Diagnostic {
    Diagnostic::error(codes::SECRET_EXPOSED, message, hint).at(span, "has a secret")
}

/// The items of a list, each with its rendering with other secrets.
fn pairs<'t>(
    tree: &'t Tree,
    other: Option<&'t Tree>,
    key: &str,
) -> impl Iterator<Item = (&'t Tree, Option<&'t Tree>)> + use<'t> {
    let others = other.map_or(&[][..], |other| list(other, key));
    list(tree, key).iter().enumerate().map(move |(position, item)| (item, others.get(position)))
}

/// The value of a key, if it depends on a secret.
fn derived<'t>(entry: &'t Tree, other: Option<&Tree>, key: &str) -> Option<&'t Tree> {
    entry.get(key).filter(|value| is_derived(value, other.and_then(|other| other.get(key))))
}
