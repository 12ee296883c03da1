//! Separates the settings that Muster reads from those that it passes to a plug-in.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_cloud::AuthData;
use muster_doc::read::{Field, Findings, MapReader, Read as _};
use muster_doc::{Diagnostic, Node, Tree, scalar};
use muster_provider::ProviderError;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Result;

/// Muster's own keys, which apply to the whole cluster.
pub(crate) const OWN_KEYS: [&str; 4] = ["jump", "auth_data", "credentials", "timeout"];
/// Below the engine's limit for a call.
const TIMEOUT_MAX: Duration = Duration::from_mins(9);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) jump: Option<String>,
    pub(crate) auth_data: Option<AuthData>,
    /// For each credential of the plug-in, the name of a secret of the cluster file.
    pub(crate) credentials: BTreeMap<String, String>,
    pub(crate) timeout: Option<Duration>,
    /// All other keys.
    pub(crate) passed_on: Map<String, Value>,
    /// A remote operator of a controller has chosen them.
    #[serde(default)]
    are_of_operator: bool,
}

impl Settings {
    pub(crate) fn note_author(&mut self, earlier: &Self) {
        if self.passed_on == earlier.passed_on {
            self.are_of_operator = earlier.are_of_operator;
        } else {
            self.are_of_operator = AuthData::is_for_remote_operator();
        }
    }

    /// The controller's variables must not go where an operator's settings say.
    pub(crate) fn withheld_variables(&self, plugin: &str) -> Vec<String> {
        if !self.are_of_operator {
            return Vec::new();
        }
        [plugin, "aws", "os"].map(muster_provider::variable_prefix).into()
    }

    /// Any other setting may say where the plug-in sends the credentials. A file that an operator has sent does not help: it is gone
    /// after the command, and the controller would then use its own.
    pub(crate) fn require_owner_for_auth_data(&self, earlier: &Self) -> Result<()> {
        let is_unchanged = self.auth_data == earlier.auth_data && self.passed_on == earlier.passed_on;
        if self.auth_data.is_none() || is_unchanged || !AuthData::is_for_remote_operator() {
            return Ok(());
        }
        let message = "only the controller's owner can set `auth_data` of a plug-in, or change the settings beside it";
        Err(ProviderError::permanent("read the credentials", message).hint("give your own under `credentials`"))
    }
}

pub(crate) fn read(block: Option<&Tree>) -> (Settings, Vec<Diagnostic>) {
    let mut out = Findings::default();
    let block = block.filter(|block| !block.is_null());
    let Some(mut map) = block.and_then(|block| MapReader::new(block, "the block of a plug-in", &mut out)) else {
        return (Settings::default(), out.diagnostics);
    };
    let others = map.entries().iter().filter(|(key, _)| !OWN_KEYS.contains(&key.text.as_str()));
    let settings = Settings {
        are_of_operator: false,
        passed_on: others.map(|(key, value)| (key.text.clone(), json(value))).collect(),
        jump: map.optional("jump", &mut out),
        auth_data: map.get("auth_data").and_then(|tree| AuthData::read(tree, &mut out)),
        credentials: map.get("credentials").map(|tree| secret_names(tree, &mut out)).unwrap_or_default(),
        timeout: map.field("timeout").and_then(|field| timeout(&field, &mut out)),
    };
    (settings, out.diagnostics)
}

/// What a plug-in gets for the machines of a group: the cluster's settings, and above them the group's.
pub(crate) fn of_group(cluster: Option<&Tree>, group: Option<&Tree>) -> Result<Map<String, Value>> {
    if let Some(key) = OWN_KEYS.into_iter().find(|key| group.is_some_and(|group| group.get(key).is_some())) {
        let error = ProviderError::permanent("read the settings", format!("`{key}` cannot be set for one group"));
        return Err(error.hint("move it to the provider's block at the top of the file"));
    }
    let merged = cluster.into_iter().chain(group).cloned().reduce(|shared, own| shared.merged(&own));
    Ok(read(merged.as_ref()).0.passed_on)
}

fn secret_names(tree: &Tree, out: &mut Findings) -> BTreeMap<String, String> {
    let entries = MapReader::new(tree, "`credentials`", out).map(|map| map.entries()).unwrap_or_default();
    entries
        .iter()
        .filter_map(|(key, value)| Some((key.text.clone(), String::read(&Field::new(&key.text, value), out)?)))
        .collect()
}

fn timeout(field: &Field<'_>, out: &mut Findings) -> Option<Duration> {
    let timeout = Duration::read(field, out)?;
    if timeout.is_zero() || timeout > TIMEOUT_MAX {
        field.wrong("above 0 and at most 9m", "the time in which a machine boots does not count", out);
    }
    Some(timeout)
}

/// What is no number in JSON, such as `0123`, stays text.
fn json(tree: &Tree) -> Value {
    match &tree.node {
        Node::Null => Value::Null,
        Node::Scalar(value) if value.is_plain() => match (scalar::bool(&value.text), value.text.parse()) {
            (Some(flag), _) => Value::Bool(flag),
            (None, Ok(number)) => Value::Number(number),
            (None, Err(_)) => Value::String(value.text.clone()),
        },
        Node::Scalar(value) => Value::String(value.text.clone()),
        Node::Seq(items) => Value::Array(items.iter().map(json).collect()),
        Node::Map(entries) => {
            Value::Object(entries.iter().map(|(key, value)| (key.text.clone(), json(value))).collect())
        }
    }
}
