//! Declares a named test, with a command that makes it pass.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_doc::{Tree, codes};
use muster_types::Redacted;
use muster_types::shell::quote;

use crate::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::{Fields, present};
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::unit::full_unit_name;
use crate::kinds::{Declared, Execution, Listed, Output, Position, Purpose, Watcher};
use crate::read::list::ListEntry;
use crate::read::shell;
use crate::step::{Class, Step, StepHash};

/// Runs `$MUSTER_SCRIPT` as `$USER`, without a session of PAM, which would be logged at each plan.
const AS_USER: &str = r#"gid=$(id -g -- "$USER") && command -v setpriv >/dev/null || exit 125
HOME=$(getent passwd -- "$USER" | cut -d: -f6) LOGNAME=$USER
export HOME LOGNAME
set -- setpriv --reuid "$USER" --regid "$gid" --init-groups"#;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ensure {
    pub name: String,
    pub test: Redacted<String>,
    pub command: Redacted<String>,
    pub undo: Option<Redacted<String>>,
    pub user: Option<String>,
    pub variables: BTreeMap<String, Redacted<String>>,
    /// The full name of the unit that has to be started first.
    pub after: Option<String>,
    /// The full name of the unit that waits for it.
    pub before: Option<String>,
    /// Whether it runs before packages are installed, which may start their servers at once.
    pub is_before_packages: bool,
    /// Of the command.
    pub timeout: Option<Duration>,
}

impl Ensure {
    /// The same as for a validator.
    pub const TEST_TIMEOUT: Duration = Duration::from_mins(1);
    /// Linux's limit for one environment variable with its name. A whole `script` has to fit into one.
    pub const VARIABLE_BYTES_MAX: usize = 128 << 10;
    /// The ids of these steps begin with it.
    pub const PREFIX: &str = "ensure[";

    /// Shell text that runs one of its three texts with its user and variables. No process has them as arguments.
    pub fn script(&self, text: &Redacted<String>) -> String {
        let mut lines = vec![
            self.user.as_ref().map_or("set --".to_owned(), |user| format!("export USER={}\n{AS_USER}", quote(user))),
        ];
        let exports: Vec<String> =
            self.variables.iter().map(|(name, value)| format!("export {name}={}\n", quote(value.expose()))).collect();
        let script = format!("unset MUSTER_SCRIPT\n{}{}", exports.concat(), text.expose());
        lines.push(format!(r#"export MUSTER_SCRIPT={}; exec "$@" sh -ec 'eval "$MUSTER_SCRIPT"'"#, quote(&script)));
        lines.join("\n")
    }

    /// Whether a test with this exit code has passed. `None` if it was killed, or could not be started.
    pub fn verdict(code: i32) -> Option<bool> {
        (!matches!(code, 124 | 125 | 129..=192)).then_some(code == 0)
    }
}

impl Declared for Ensure {
    fn hash(&self) -> StepHash {
        let variables: Vec<String> =
            self.variables.iter().map(|(name, value)| format!("{name}={}", value.expose())).collect();
        Fingerprint::new("ensure")
            .text("name", &self.name)
            .text("test", self.test.expose())
            .text("command", self.command.expose())
            .optional("undo", self.undo.as_ref().map(|undo| undo.expose().as_str()))
            .optional("user", self.user.as_deref())
            .list("variables", &variables)
            .finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Ensured(self.name.clone()), self.undo.as_ref().map(|undo| self.script(undo)))]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Service
    }

    fn execution(&self) -> Execution {
        Execution::Script(self.timeout)
    }
}

impl Listed for Ensure {
    const KEYS: &[&str] = &["test", "command", "undo", "user", "env", "after", "before", "before_packages", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let tree = entry.tree;
        let [test, command, undo] = ["test", "command", "undo"].map(|key| {
            let text =
                present(tree, key).and_then(|value| shell(fields, key, value)).filter(|text| !text.trim().is_empty());
            if text.is_none() && key != "undo" {
                fields.missing(tree, &format!("`{}` of `ensure`", entry.name), key);
            }
            text.map(Redacted::new)
        });
        Some(Self {
            name: entry.word(fields)?,
            user: fields.optional_text(tree, "user"),
            variables: variables(fields, tree),
            after: fields.optional_text(tree, "after").map(|name| full_unit_name(&name)),
            before: fields.optional_text(tree, "before").map(|name| full_unit_name(&name)),
            is_before_packages: fields.flag(tree, "before_packages", false),
            timeout: entry.timeout,
            test: test?,
            command: command?,
            undo,
        })
    }

    fn position(&self) -> Position {
        match &self.after {
            Some(unit) => Position::After(format!("units[{unit}]")),
            None if self.is_before_packages => Position::BeforePackages,
            None => Position::InList,
        }
    }

    fn output(&self) -> Option<Output<'_>> {
        None
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, _: &Earlier) {}

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}

/// Reads the key `env`.
pub(crate) fn variables(fields: &mut Fields, tree: &Tree) -> BTreeMap<String, Redacted<String>> {
    let mut variables = BTreeMap::new();
    for (key, value) in present(tree, "env").and_then(|env| fields.mapping(env, "`env`")).unwrap_or_default() {
        let name = &key.text;
        if !name.starts_with(|c: char| !c.is_ascii_digit())
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            fields.unsuitable(
                value,
                format!("`{name}` is not the name of a variable"),
                "use letters, digits and underscores",
            );
        }
        let bytes = name.len() + value.as_str().map_or(0, str::len);
        if bytes >= Ensure::VARIABLE_BYTES_MAX {
            // The commands that are built into the shell can still use it.
            let message = format!(
                "`{name}` has {} KiB, and Linux starts no program that has a variable of more than 128 KiB",
                bytes.div_ceil(1024)
            );
            fields.warning(
                codes::CLOUD_VALUE,
                value.span,
                message,
                "put the value into a file, and read it from there",
            );
        }
        variables.extend(fields.text(value, &format!("`{name}`")).map(|text| (name.clone(), Redacted::new(text))));
    }
    variables
}
