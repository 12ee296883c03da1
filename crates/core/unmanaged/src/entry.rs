//! Writes the entry of `files` that would manage a path as a node has it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use muster_types::{NodeName, shell};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The agent's route that takes a path, and answers with a [`ChosenPath`].
pub const ENTRY_ROUTE: &str = "/unmanaged/path";
/// A longer text is not written into an entry.
pub const TEXT_BYTES_MAX: u64 = 16 << 10;

const TEMPLATE_MARKS: [&str; 3] = ["{{", "{%", "{#"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChosenPath {
    pub found: PathType,
    pub mode: u32,
    /// As `USER:GROUP`.
    pub owner: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathType {
    Absent,
    Folder,
    Link(String),
    /// A short text that every account of the node can read.
    PublicText(String),
    /// Any other file, with a digest by which equal files are recognised.
    File(String),
}

/// An entry of `files` that describes a path as some nodes have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "UnmanagedEntry")]
pub struct PathEntry {
    pub nodes: Vec<NodeName>,
    /// YAML for a group or a recipe.
    pub text: String,
    /// The command that fetches the file which the entry names as its `source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fetch: Option<String>,
}

/// One entry for each state of the path. A text is left out if `has_secret` says so.
pub fn path_entries(
    path: &str,
    nodes: Vec<(NodeName, ChosenPath)>,
    has_secret: &dyn Fn(&str) -> bool,
) -> Vec<PathEntry> {
    let mut states: BTreeMap<ChosenPath, Vec<NodeName>> = BTreeMap::new();
    for (node, chosen) in nodes {
        states.entry(chosen).or_default().push(node);
    }
    let mut entries: Vec<PathEntry> =
        states.into_iter().map(|(chosen, nodes)| path_entry(path, &chosen, nodes, has_secret)).collect();
    entries.sort_by(|first, second| first.nodes.cmp(&second.nodes));
    entries
}

fn path_entry(path: &str, chosen: &ChosenPath, nodes: Vec<NodeName>, has_secret: &dyn Fn(&str) -> bool) -> PathEntry {
    let attributes = [format!("mode: \"{:04o}\"", chosen.mode), format!("owner: {}", quoted(&chosen.owner))];
    let with_attributes = |last: String| attributes.iter().cloned().chain([last]).collect::<Vec<_>>();
    let mut fetch = None;
    let fields = match &chosen.found {
        PathType::Absent => vec!["absent: true".to_owned()],
        PathType::Link(target) => vec![format!("link: {}", quoted(target))],
        PathType::Folder => with_attributes("folder: true".to_owned()),
        PathType::PublicText(text) if is_plain(text) && !has_secret(text) => with_attributes(content(text)),
        PathType::PublicText(_) | PathType::File(_) => {
            let source = format!("files{path}");
            let folder = shell::quote(source.rsplit_once('/').map_or("files", |(folder, _)| folder));
            let from = shell::quote(&format!("{}:{path}", nodes[0]));
            fetch = Some(format!("mkdir -p {folder} && muster copy {from} {}", shell::quote(&source)));
            with_attributes(format!("source: {}", quoted(&source)))
        }
    };

    let mut text = format!("files:\n  {}:\n", quoted(path));
    for line in fields.iter().flat_map(|field| field.split('\n')) {
        let indent = if line.is_empty() { "" } else { "    " };
        writeln!(text, "{indent}{line}").ok();
    }
    PathEntry { nodes, text, fetch }
}

/// Whether the text is not taken for a template, and survives a terminal.
fn is_plain(text: &str) -> bool {
    let is_safe = |letter: char| letter.is_alphanumeric() || letter.is_ascii_graphic() || " \t\n".contains(letter);
    text.chars().all(is_safe) && !TEMPLATE_MARKS.iter().any(|mark| text.contains(mark))
}

/// A block where that keeps the text exactly, and otherwise a quoted string.
fn content(text: &str) -> String {
    let starts_with_word = text.trim_start_matches('\n').starts_with(|letter: char| !letter.is_whitespace());
    let Some(body) = text.strip_suffix('\n').filter(|body| starts_with_word && body.trim_end() == *body) else {
        return format!("content: {}", quoted(text));
    };
    let lines = body.split('\n').map(|line| if line.is_empty() { String::new() } else { format!("  {line}") });
    format!("content: |\n{}", lines.collect::<Vec<_>>().join("\n"))
}

/// A string of JSON is also one of YAML.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
