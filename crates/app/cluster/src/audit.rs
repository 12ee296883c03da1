//! Writes the audit log of everything that is not a run of `up` or the like: commands on nodes, events, changes of
//! operators, tasks.
//!
//! The log is a file of JSON lines next to the state database: it outlives clusters, and can be written when nothing else can.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::paths::Paths;
use muster_engine::Redactor;
use muster_pki::Secrets;
use muster_server::OrderLog;
use muster_types::{ClusterName, NodeName, NodeSet, Timestamp, split_cluster};
use regex::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::context::Context;

/// File names in the state folder.
pub const FILES: [&str; 4] = [ORDERS.old, ORDERS.new, TASKS.old, TASKS.new];
const ORDERS: Log = Log { old: "audit.old.jsonl", new: "audit.jsonl" };
/// A separate file: thousands of tasks may be submitted in a minute, and must not push other entries out of the log.
const TASKS: Log = Log { old: "audit-tasks.old.jsonl", new: "audit-tasks.jsonl" };
/// A larger file is rotated: it replaces the old one, and a new one is started.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Maximum length of a logged command; the rest is cut off.
const CHARS_MAX: usize = 500;

struct Log {
    old: &'static str,
    new: &'static str,
}

/// An action that an operator or a user ordered.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "OrderedAction")]
pub struct Action {
    id: String,
    pub at: Timestamp,
    /// The operator, or the local user on the machine that holds the state.
    by: String,
    /// `None`: it concerns the controller itself.
    pub cluster: Option<ClusterName>,
    /// `exec web-1: uptime`.
    order: String,
    /// The target nodes, as given: `web-[1-3]`, `@web`. `None`: no particular nodes, or too many to log.
    #[serde(default)]
    nodes: Option<String>,
    /// The exit code; `None` when no end was logged: the action is still running, or was interrupted.
    #[serde(default)]
    pub exit: Option<u8>,
}

impl Action {
    /// Whether it may have targeted this node. Which nodes `@web` contained at that time is no longer known.
    pub fn may_concern(&self, node: &NodeName) -> bool {
        let Some(nodes) = &self.nodes else { return self.cluster.is_some() };
        let set = split_cluster(nodes).ok().and_then(|(_, set)| NodeSet::parse(set).ok());
        set.as_ref().and_then(NodeSet::names).is_none_or(|names| names.contains(&node.as_str()))
    }

    /// Removes the command line, which may contain secrets: `exec web-1`.
    pub fn hide_words(&mut self) {
        if let Some((action, _)) = self.order.split_once(": ") {
            self.order.truncate(action.len());
        }
    }

    /// `laptop: exec web-1: uptime`.
    pub fn words(&self) -> String {
        format!("{}: {}", self.by, self.order)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Line {
    Began(Action),
    Ended { id: String, ended_at: Timestamp, exit: u8 },
}

/// What to log about a command.
#[derive(Default)]
pub struct Order {
    /// The target nodes, with an optional prefix `CLUSTER:`.
    pub nodes: Option<String>,
    pub action: String,
    /// Arguments of the action. They may contain secrets.
    pub words: String,
}

impl From<String> for Order {
    fn from(action: String) -> Self {
        Self { action, ..Self::default() }
    }
}

/// Runs the work and logs the order. A failure to log is only a warning: a full disk must not prevent the repair of a cluster.
pub async fn record(
    context: &Context,
    cluster: Option<ClusterName>,
    order: Order,
    work: impl AsyncFnOnce() -> Result<ExitStatus, Failure>,
) -> Result<ExitStatus, Failure> {
    let warn = |failure: &Failure| {
        context.printer.note(&format!("warning: the audit log could not be written: {}", failure.words()));
    };
    let begun = OpenAction::write(context, cluster, order).inspect_err(warn).ok();
    let result = work().await;
    let status = result.as_ref().map_or_else(Failure::status, |status| *status);
    if let Some(begun) = begun {
        begun.end(status).unwrap_or_else(|failure| warn(&failure));
    }
    result
}

/// A logged action that has not ended yet.
struct OpenAction {
    id: String,
    file: PathBuf,
}

/// Logs orders to the task queue. Each is complete when it is logged.
pub fn task_log(paths: &Paths) -> OrderLog {
    let state = paths.state.clone();
    OrderLog::new(move |by, order| {
        let (id, at) = new_id();
        let order = shortened(masked(order));
        let action = Action { id, at, by: by.to_owned(), cluster: None, order, nodes: None, exit: Some(0) };
        let written = TASKS.open(&state).and_then(|mut file| add(&mut file, &Line::Began(action)));
        if let Err(error) = written {
            tracing::warn!(error = muster_stdx::chain(&error), "the audit log could not be written");
        }
    })
}

fn new_id() -> (String, Timestamp) {
    let at = Timestamp::now();
    (format!("{}-{}", at.as_nanosecond(), std::process::id()), at)
}

/// Writes a line with a single call, so that lines of several processes do not mix.
fn add(file: &mut impl io::Write, line: &Line) -> io::Result<()> {
    let mut text = serde_json::to_vec(line)?;
    text.push(b'\n');
    file.write_all(&text)
}

impl OpenAction {
    fn write(context: &Context, cluster: Option<ClusterName>, order: Order) -> Result<Self, Failure> {
        let secrets = cluster.as_ref().map(|name| Secrets::read(&context.paths.pki(name))).transpose()?;
        let secrets = secrets.iter().flat_map(|secrets| secrets.values().cloned()).collect();
        let Order { nodes, action, words } = order;
        let words = masked(&Redactor::new(secrets).cleaned(&words));
        let order = shortened(if words.is_empty() { action } else { format!("{action}: {words}") });
        let nodes = nodes.filter(|nodes| nodes.len() <= CHARS_MAX);
        let (id, at) = new_id();
        let began = Action { id: id.clone(), at, by: by(context), cluster, order, nodes, exit: None };
        muster_stdx::create_private_dir(&context.paths.state)?;
        add(&mut ORDERS.open(&context.paths.state)?, &Line::Began(began))?;
        Ok(Self { id, file: context.paths.state.join(ORDERS.new) })
    }

    fn end(self, status: ExitStatus) -> Result<(), Failure> {
        let ended = Line::Ended { id: self.id, ended_at: Timestamp::now(), exit: status.0 };
        Ok(add(&mut muster_stdx::append_private(&self.file)?, &ended)?)
    }
}

impl Log {
    /// Opens the log for appending. Rotates it first if it is too large.
    fn open(&self, state: &Path) -> io::Result<fs_err::File> {
        let path = state.join(self.new);
        let is_large = |found: &std::fs::Metadata| found.len() > FILE_BYTES_MAX;
        let seen = muster_stdx::append_private(&path)?;
        if !is_large(&seen.metadata()?) {
            return Ok(seen);
        }
        // If several processes notice this, only the first one rotates. The others must not rename the new file over the
        // old one.
        seen.lock()?;
        let found = seen.metadata()?;
        if is_large(&found) && fs_err::metadata(&path).is_ok_and(|there| there.ino() == found.ino()) {
            fs_err::rename(&path, state.join(self.old))?;
        }
        muster_stdx::append_private(&path)
    }
}

/// Reads all entries, oldest first; orders to the task queue only if `tasks` is set. Skips lines that were cut off by a
/// crash.
pub fn all(paths: &Paths, tasks: bool) -> Result<Vec<Action>, Failure> {
    let mut actions: Vec<Action> = Vec::new();
    let mut places = BTreeMap::new();
    let logs = [Some(&ORDERS), tasks.then_some(&TASKS)];
    for name in logs.into_iter().flatten().flat_map(|log| [log.old, log.new]) {
        let text = match fs_err::read(paths.state.join(name)) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error.into()),
        };
        for line in text.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()) {
            match line {
                Line::Began(action) => {
                    places.insert(action.id.clone(), actions.len());
                    actions.push(action);
                }
                Line::Ended { id, exit, .. } => {
                    if let Some(place) = places.get(&id) {
                        actions[*place].exit = Some(exit);
                    }
                }
            }
        }
    }
    actions.sort_by_key(|action| action.at);
    Ok(actions)
}

/// The operator, or the local user, with the original user in case of `sudo`.
fn by(context: &Context) -> String {
    if let Some(caller) = &context.caller {
        return caller.clone();
    }
    let sudo = std::env::var("SUDO_USER").map(|user| format!(" (sudo by {user})")).unwrap_or_default();
    format!("user {}{sudo}", nix::unistd::getuid())
}

/// Replaces control characters, and masks values that look like passwords.
fn masked(text: &str) -> String {
    const WORDS: &str = "passw|passphrase|secret|token|credential|apikey|api_key|accesskey|access_key|bearer";
    static SECRET: LazyLock<Regex> = LazyLock::new(|| {
        let named = format!(r#"(?i)([\w-]*(?:{WORDS})[\w-]*(?:\s*[=:]\s*|\s+))("[^"]*"|'[^']*'|\S+)"#);
        Regex::new(&named).expect("the expression is valid")
    });
    static URL: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(://[^/\s:@]*:)[^/\s@]+@").expect("the expression is valid"));
    let text: String = text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
    // Compiling the expressions takes longer than a command on a node.
    let lower = text.to_lowercase();
    if !WORDS.split('|').chain(["://"]).any(|word| lower.contains(word)) {
        return text;
    }
    let text = SECRET.replace_all(&text, "${1}<secret>");
    URL.replace_all(&text, "${1}<secret>@").into_owned()
}

fn shortened(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(CHARS_MAX) {
        text.truncate(end);
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn what_looks_like_a_secret_is_left_out() {
        for (given, kept) in [
            ("uptime", "uptime"),
            ("mysql --password=swordfish -e 'select 1'", "mysql --password=<secret> -e 'select 1'"),
            ("mysql --password 'sword fish' x", "mysql --password <secret> x"),
            ("sh -c API_KEY=abc DB_PASSWORD=\"a b\" run", "sh -c API_KEY=<secret> DB_PASSWORD=<secret> run"),
            ("curl -H Authorization-Token: abc", "curl -H Authorization-Token: <secret>"),
            ("curl https://anna:swordfish@example.org/x", "curl https://anna:<secret>@example.org/x"),
            ("a\nb\u{1b}[2J", "a b [2J"),
        ] {
            assert_eq!(masked(given), kept);
        }
        assert_eq!(shortened("ä".repeat(1000)).chars().count(), CHARS_MAX + 1);
    }

    #[test]
    fn an_action_may_concern_the_nodes_that_its_expression_matches() {
        let action = |nodes: &str| Action {
            id: String::new(),
            at: Timestamp::UNIX_EPOCH,
            by: String::new(),
            cluster: "demo".parse().ok(),
            order: String::new(),
            nodes: Some(nodes.to_owned()),
            exit: None,
        };
        let node = "web-1".parse().unwrap();
        for (nodes, concerns) in [
            ("web-1", true),
            ("demo:web-[1-3]", true),
            ("@web", true),
            ("*", true),
            ("web-10", false),
            ("web-[1-3]!web-1", false),
        ] {
            assert_eq!(action(nodes).may_concern(&node), concerns, "{nodes}");
        }
    }

    #[test]
    fn a_large_file_is_rotated_once() {
        let state = tempfile::tempdir().unwrap();
        let (file, old) = (state.path().join(ORDERS.new), state.path().join(ORDERS.old));
        fs_err::File::create(&file).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
        ORDERS.open(state.path()).unwrap().write_all(b"ne").unwrap();
        ORDERS.open(state.path()).unwrap().write_all(b"w").unwrap();
        assert_eq!(fs_err::read_to_string(&file).unwrap(), "new");
        assert!(fs_err::metadata(&old).unwrap().len() > FILE_BYTES_MAX);
    }
}
