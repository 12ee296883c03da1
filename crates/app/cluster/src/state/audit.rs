//! Writes the audit log of everything that is not a run of `up` or the like: commands on nodes, events, changes of
//! operators, tasks.
//!
//! Each entry is a document, named by its time, and outlives its cluster.

use std::sync::LazyLock;

use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus};
use muster_engine::Redactor;
use muster_pki::Secrets;
use muster_server::request_audit::{OrderLog, Ordered};
use muster_store::{Documents, Durability, StoreError, Write};
use muster_types::{ClusterName, NodeName, NodeSet, Timestamp, split_cluster};
use regex::Regex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::state::key_holders;

pub(crate) const ORDERS: &str = "audit/orders";
/// A separate log: thousands of tasks may be submitted in a minute, and must not push other entries out.
pub(crate) const TASKS: &str = "audit/tasks";
/// Each log keeps this many entries.
const ENTRIES_KEPT: u32 = 100_000;
/// Counting the entries takes milliseconds, so only one write in so many does it. A prime, since commands write in patterns.
const TRIM_EVERY: u64 = 251;
/// Maximum length of a logged command; the rest is cut off.
const CHARS_MAX: usize = 500;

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
    /// The order without its arguments: `exec web-1`.
    #[serde(default)]
    title: String,
    /// The target nodes, as given: `web-[1-3]`, `@web`. `None`: no particular nodes, or too many to log.
    #[serde(default)]
    nodes: Option<String>,
    /// The exit code; `None` when no end was logged: the action is still running, or was interrupted.
    #[serde(default)]
    pub exit: Option<u8>,
}

impl Action {
    /// Whether it may have targeted this node. Which nodes `@web` contained at that time is no longer known. `aliases`: the
    /// names of its host and of its group.
    pub fn may_concern(&self, node: &NodeName, aliases: &[String]) -> bool {
        let Some(nodes) = &self.nodes else { return self.cluster.is_some() };
        let set = split_cluster(nodes).ok().and_then(|(_, set)| NodeSet::parse(set).ok());
        let is_meant = |name: &&str| *name == node.as_str() || aliases.iter().any(|alias| alias == name);
        set.as_ref().and_then(NodeSet::names).is_none_or(|names| names.iter().any(is_meant))
    }

    /// Removes the command line, which may contain secrets: `exec web-1`.
    pub fn hide_arguments(&mut self) {
        self.order.clone_from(&self.title);
    }

    /// `laptop: exec web-1: uptime`.
    pub fn summary(&self) -> String {
        format!("{}: {}", self.by, self.order)
    }
}

/// What to log about a command.
#[derive(Default)]
pub struct AuditedCommand {
    /// The target nodes, with an optional prefix `CLUSTER:`.
    pub nodes: Option<String>,
    pub action: String,
    /// Arguments of the action. They may contain secrets.
    pub arguments: String,
}

impl From<String> for AuditedCommand {
    fn from(action: String) -> Self {
        Self { action, ..Self::default() }
    }
}

/// Runs the work and logs the order. A failure to log is only a warning: a full disk must not prevent the repair of a cluster.
pub async fn record<T: HasStatus>(
    context: &Context,
    cluster: Option<ClusterName>,
    order: AuditedCommand,
    work: impl AsyncFnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let warn = |failure: &Failure| {
        context.reporter.warning(&format!("the audit log could not be written: {}", failure.message()));
    };
    if let Some(cluster) = &cluster {
        key_holders::note_user(cluster, context);
    }
    let begun = OpenAction::write(context, cluster, order).inspect_err(warn).ok();
    let result = work().await;
    let status = result.as_ref().map_or_else(Failure::status, T::status);
    if let Some(begun) = begun {
        begun.end(status).unwrap_or_else(|failure| warn(&failure));
    }
    result
}

/// A logged action that has not ended yet.
struct OpenAction {
    action: Action,
    log: Documents,
}

/// Logs orders to the task queue. Each is complete when it is logged.
pub fn task_log(context: &Context) -> OrderLog {
    let log = context.documents().at(TASKS);
    OrderLog::new(move |by, Ordered { action, arguments }| {
        let (id, at) = new_id();
        let title = shortened(masked(action));
        let order = with_arguments(&title, &masked(arguments));
        let action = Action { id, at, by: by.to_owned(), cluster: None, order, title, nodes: None, exit: Some(0) };
        if let Err(error) = add(&log, &action, ENTRIES_KEPT) {
            tracing::warn!(error = muster_stdx::chain(&error), "the audit log could not be written");
        }
    })
}

fn with_arguments(action: &str, arguments: &str) -> String {
    if arguments.is_empty() { action.to_owned() } else { shortened(format!("{action}: {arguments}")) }
}

fn new_id() -> (String, Timestamp) {
    let at = Timestamp::now();
    (format!("{}-{}", at.as_nanosecond(), std::process::id()), at)
}

fn add(log: &Documents, action: &Action, keep: u32) -> Result<(), StoreError> {
    let revision = log.commit_with(vec![Write::json(&action.id, action)?], Durability::ProcessCrash)?;
    if revision.is_multiple_of(TRIM_EVERY) {
        log.commit_with(vec![Write::Trim { prefix: String::new(), keep }], Durability::ProcessCrash)?;
    }
    Ok(())
}

impl OpenAction {
    fn write(context: &Context, cluster: Option<ClusterName>, order: AuditedCommand) -> Result<Self, Failure> {
        let secrets = cluster.as_ref().map(|name| Secrets::read(&context.pki(name))).transpose()?;
        let secrets = secrets.iter().flat_map(|secrets| secrets.values().cloned()).collect();
        let AuditedCommand { nodes, action, arguments } = order;
        let arguments = masked(&Redactor::new(secrets).cleaned(&arguments));
        let title = shortened(action);
        let order = with_arguments(&title, &arguments);
        let nodes = nodes.filter(|nodes| nodes.len() <= CHARS_MAX);
        let (id, at) = new_id();
        let action = Action { id, at, by: by(context), cluster, order, title, nodes, exit: None };
        let log = context.documents().at(ORDERS);
        add(&log, &action, ENTRIES_KEPT)?;
        Ok(Self { action, log })
    }

    fn end(self, status: ExitStatus) -> Result<(), Failure> {
        Ok(add(&self.log, &Action { exit: Some(status.0), ..self.action }, ENTRIES_KEPT)?)
    }
}

/// Reads all entries, oldest first; orders to the task queue only if `tasks` is set. Skips damaged entries.
pub fn all(context: &Context, tasks: bool) -> Result<Vec<Action>, Failure> {
    crate::context::conversion::convert_state(context)?;
    let mut actions: Vec<Action> = Vec::new();
    for log in std::iter::once(ORDERS).chain(tasks.then_some(TASKS)) {
        let log = context.documents().at(log);
        actions.extend(log.list()?.iter().filter_map(|entry| log.parse(entry).ok()));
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
            title: String::new(),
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
            assert_eq!(action(nodes).may_concern(&node, &[]), concerns, "{nodes}");
        }
    }

    #[test]
    fn the_oldest_entries_make_room() {
        let log = Documents::in_memory();
        for number in 1..=TRIM_EVERY {
            let entry =
                serde_json::json!({ "id": format!("{number:03}"), "at": Timestamp::UNIX_EPOCH, "by": "", "order": "" });
            add(&log, &serde_json::from_value(entry).unwrap(), 2).unwrap();
        }
        assert_eq!(log.names().unwrap(), ["250", "251"]);
    }
}
