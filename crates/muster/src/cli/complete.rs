//! Completes command lines in shells: commands, flags, and names of clusters, nodes and groups.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Command};
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate};
use muster_app::error::Failure;
use muster_console::context::CommandContext;
use muster_console::output::{Format, Printer};
use muster_remote::contexts::Contexts;
use muster_stdx::percent_encode;
use muster_transport::ControllerClient;
use serde_json::Value;

use crate::providers::REGISTRY;

/// Maximum number of suggestions.
const NAMES_MAX: usize = 1000;
/// Limit for the answer to a TAB.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Operators between the members of a node set.
const SET_OPERATORS: [char; 4] = [',', '!', '&', '^'];

/// Answers a completion request of a shell, which sets the variable `COMPLETE`; returns `false` if there is none.
pub(crate) fn answered() -> bool {
    let words: Vec<OsString> = std::env::args_os().collect();
    let folder = std::env::current_dir().ok();
    let answered = CompleteEnv::with_factory(|| live(crate::cli::definition())).try_complete(words, folder.as_deref());
    answered.unwrap_or_else(|error| {
        // The shell displays the error, and leaves the command line unchanged.
        error.print().ok();
        true
    })
}

/// Adds completion to arguments by their name, which has the same meaning in every command.
fn live(command: Command) -> Command {
    let scales = command.get_name() == "scale";
    let with = |arg: Arg| match arg.get_id().as_str() {
        _ if arg.get_value_names().is_some_and(|names| names.iter().any(|name| name == "TASK" || name == "TASKS")) => {
            arg.add(ArgValueCompleter::new(tasks))
        }
        // Shells complete file names themselves.
        _ if arg.get_value_parser().type_id() == TypeId::of::<PathBuf>() => arg,
        "cluster" | "named_cluster" => arg.add(ArgValueCompleter::new(clusters)),
        "context" => arg.add(ArgValueCompleter::new(contexts)),
        "node" | "nodes" | "subject" | "replace" | "via" | "from" | "to" => arg.add(ArgValueCompleter::new(nodes)),
        "words" if scales => arg.add(ArgValueCompleter::new(groups)),
        _ => arg,
    };
    command.mut_args(with).mut_subcommands(live)
}

fn contexts(typed: &OsStr) -> Vec<CompletionCandidate> {
    let known = Contexts::read().map(|contexts| contexts.known.into_keys().collect()).unwrap_or_default();
    offered("", &typed.to_string_lossy(), known)
}

/// The remote controller that commands go to, if there is one.
struct RemoteAccess(ControllerClient);

impl RemoteAccess {
    fn chosen() -> Option<Self> {
        // Checking its certificate needs a cryptography provider.
        rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
        let named = std::env::var("MUSTER_CONTEXT").ok();
        Contexts::read().ok()?.choose(named.as_deref()).ok()??.client().ok().map(Self)
    }

    /// Requests a list and returns the field `key` of each item; empty if there is no answer in time.
    async fn texts(&self, path: &str, list: &str, key: &str) -> Vec<String> {
        let asked = self.0.get::<Value>("names", path);
        let Ok(Ok(document)) = tokio::time::timeout(ANSWER_TIMEOUT, asked).await else { return Vec::new() };
        let text = |item: &Value| match &item[key] {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        };
        document[list].as_array().into_iter().flatten().filter_map(text).collect()
    }

    async fn clusters(&self) -> Vec<String> {
        self.texts("/api/v1/clusters", "clusters", "name").await
    }

    /// Returns a field of each node of a cluster: the given one, the one in `MUSTER_CLUSTER`, or the only one.
    async fn of_nodes(&self, cluster: Option<&str>, key: &str) -> Vec<String> {
        let cluster = cluster.map(str::to_owned).or_else(|| std::env::var("MUSTER_CLUSTER").ok());
        let cluster = match cluster {
            Some(cluster) => cluster,
            None => match self.clusters().await.as_slice() {
                [one] => one.clone(),
                _ => return Vec::new(),
            },
        };
        self.texts(&format!("/api/v1/clusters/{}", percent_encode(&cluster)), "nodes", key).await
    }
}

/// Gets names from where commands would run: a remote controller, or the local state.
fn names<F>(
    there: impl AsyncFnOnce(&RemoteAccess) -> Vec<String>,
    here: impl FnOnce(CommandContext) -> F,
) -> Vec<String>
where
    F: Future<Output = Result<Vec<String>, Failure>>,
{
    let Some(elsewhere) = RemoteAccess::chosen() else { return look(here) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map(|runtime| runtime.block_on(there(&elsewhere))).unwrap_or_default()
}

fn clusters(typed: &OsStr) -> Vec<CompletionCandidate> {
    let names = names(RemoteAccess::clusters, async |context| {
        let clusters = context.store()?.clusters().await?;
        Ok(clusters.iter().map(|cluster| cluster.name.to_string()).collect())
    });
    offered("", &typed.to_string_lossy(), names)
}

/// Completes the last member of a node set; a prefix `CLUSTER:` selects the cluster.
fn nodes(typed: &OsStr) -> Vec<CompletionCandidate> {
    let Some(text) = typed.to_str() else { return Vec::new() };
    let (cluster, set) = text.split_once(':').map_or((None, text), |(cluster, set)| (Some(cluster), set));
    let begin = text.len() - set.len() + set.rfind(SET_OPERATORS).map_or(0, |at| at + 1);
    let there = async |elsewhere: &RemoteAccess| {
        let groups = elsewhere.of_nodes(cluster, "group").await.into_iter().map(|group| format!("@{group}"));
        groups.chain(elsewhere.of_nodes(cluster, "name").await).collect()
    };
    let names = names(there, async |context| {
        let store = context.store()?;
        let name = context.choose(store.as_ref(), cluster).await?;
        let nodes = store.nodes(&name).await?;
        let groups = nodes.iter().map(|node| format!("@{}", node.group));
        Ok(groups.chain(nodes.iter().map(|node| node.name.to_string())).collect())
    });
    offered(&text[..begin], &text[begin..], names)
}

/// Completes the last item of a list.
fn tasks(typed: &OsStr) -> Vec<CompletionCandidate> {
    let text = typed.to_string_lossy();
    let begin = text.rfind(',').map_or(0, |at| at + 1);
    let there = async |elsewhere: &RemoteAccess| elsewhere.texts("/api/v1/tasks?limit=100", "tasks", "id").await;
    let mut names = names(there, async |context| crate::commands::task::newest(&context).await);
    if !names.is_empty() {
        names.push("last".to_owned());
    }
    offered(&text[..begin], &text[begin..], names)
}

fn groups(typed: &OsStr) -> Vec<CompletionCandidate> {
    let there = async |elsewhere: &RemoteAccess| {
        let groups = elsewhere.of_nodes(None, "group").await.into_iter();
        groups.map(|group| format!("{group}=")).collect()
    };
    let names = names(there, async |context| {
        let store = context.store()?;
        let name = context.choose(store.as_ref(), None).await?;
        Ok(store.nodes(&name).await?.iter().map(|node| format!("{}=", node.group)).collect())
    });
    offered("", &typed.to_string_lossy(), names)
}

/// Returns the names that start with the typed text, with the preceding text `before` prepended.
fn offered(before: &str, typed: &str, mut names: Vec<String>) -> Vec<CompletionCandidate> {
    names.retain(|name| name.starts_with(typed));
    names.sort();
    names.dedup();
    names.truncate(NAMES_MAX);
    names.into_iter().map(|name| CompletionCandidate::new(format!("{before}{name}"))).collect()
}

/// Returns nothing if there is no state yet, or if it cannot be read: completion changes no files and prints no errors.
fn look<F>(names: impl FnOnce(CommandContext) -> F) -> Vec<String>
where
    F: Future<Output = Result<Vec<String>, Failure>>,
{
    let cluster = std::env::var("MUSTER_CLUSTER").ok();
    let Ok(context) = CommandContext::new(REGISTRY, Printer::new(Format::Text), cluster) else { return Vec::new() };
    if !context.has_state()
        || !matches!(muster_cluster::store::migrations::tables::pending_backup(&context.paths), Ok(None))
    {
        return Vec::new();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.ok().and_then(|runtime| runtime.block_on(names(context)).ok()).unwrap_or_default()
}
