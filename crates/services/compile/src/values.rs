//! Values that belong to the current machine of a node, and the template function that reads published ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_doc::suggest;
use muster_doc::template::{TemplateError, Value, error_with_hint};
use muster_recipe::StepKind;
use muster_store::NodeRecord;
use muster_types::Redacted;

use super::context::{NodeValue, Scope, note_missing};
use super::render::derived::use_published;
use super::{OtherAddresses, RecipeSettings};

/// What the owner has recorded about the machine of a node. A new machine starts without any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeValues {
    pub known: BTreeMap<String, Redacted<String>>,
    /// What templates get for an unknown value, in renderings that are not applied. Without it, they wait.
    pub placeholder: Option<String>,
    pub surveyed: Arc<Surveyed>,
    pub addresses: OtherAddresses,
}

/// What the surveys of recipes have decided for a node, keyed by `RECIPE/NAME`.
pub type Surveyed = BTreeMap<String, String>;

impl NodeValues {
    /// A random id of the machine.
    pub const MACHINE: &str = "machine";
    /// Present when the hooks `join` have run.
    pub const JOINED: &str = "join";
    /// The variables of its recipes, which concern no other node.
    pub const VARS: &str = "vars";
    /// `surveyed`, as JSON.
    pub const SURVEYED: &str = "surveyed";
    /// `addresses`, as JSON.
    pub const ADDRESSES: &str = "addresses";
    /// The commands that it has run in another form than the file gives them, as JSON. They concern no other node.
    pub const RAN_AS: &str = "ran_as";

    pub fn of(mut known: BTreeMap<String, Redacted<String>>) -> Self {
        known.remove(Self::VARS);
        known.remove(Self::RAN_AS);
        let surveyed = known.remove(Self::SURVEYED).and_then(|text| serde_json::from_str(text.expose()).ok());
        let addresses = known.remove(Self::ADDRESSES).and_then(|text| serde_json::from_str(text.expose()).ok());
        Self {
            known,
            placeholder: None,
            addresses: addresses.unwrap_or_default(),
            surveyed: Arc::new(surveyed.unwrap_or_default()),
        }
    }

    pub fn of_record(record: &NodeRecord) -> Self {
        Self::of(record.values.clone())
    }

    pub fn placeholders(text: &str) -> Self {
        Self { placeholder: Some(text.to_owned()), ..Self::default() }
    }

    pub(crate) fn key(kind: StepKind, recipe: &str, name: &str) -> String {
        format!("{}/{recipe}/{name}", kind.key())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.known.get(key).map(Redacted::expose).or(self.placeholder.as_ref()).map(String::as_str)
    }

    /// The published values, which are treated as secrets.
    pub fn published(&self) -> impl Iterator<Item = &Redacted<String>> {
        self.known.iter().filter(|(key, _)| key.starts_with(StepKind::Publish.key())).map(|(_, value)| value)
    }

    /// The first result that these recipes expect, but that is not recorded.
    pub fn missing<'a>(&self, recipes: &'a RecipeSettings) -> Option<&'a str> {
        let keys = recipes.tasks.iter().map(|task| task.key.as_str());
        keys.chain(recipes.has_join_hook.then_some(Self::JOINED)).find(|key| !self.known.contains_key(*key))
    }
}

/// `surveyed(NAME, NODE)`: what the recipe's survey has decided for a node, by default for the one that is rendered.
pub(crate) fn surveyed(scope: &Scope, name: &str, of: Option<&Value>) -> Result<Value, TemplateError> {
    let node = of.map_or_else(|| scope.node.clone(), Value::downcast_object::<NodeValue>);
    let Some((node, origin)) = node.zip(scope.origin.as_ref()) else {
        return Err(error_with_hint("`surveyed` needs a recipe and a node", "write `surveyed(\"NAME\", node)`"));
    };
    Ok(Value::from(node.values.surveyed.get(&format!("{}/{name}", origin.recipe)).map_or("", String::as_str)))
}

/// `published(ROLE, NAME)`: a value of the first node with a role. The role must be one that the reader needs: its nodes are
/// then ready before the reader is configured, so no node ever waits in a circle.
pub(crate) fn published(scope: &Scope, role: &str, name: &str) -> Result<Value, TemplateError> {
    if !scope.has_secrets {
        let hint = "write it into a file, and let the command read that";
        return Err(error_with_hint("checks and hooks cannot use published values, since commands are visible", hint));
    }
    let Some((origin, names)) = scope.origin.as_ref().and_then(|origin| Some((origin, origin.readable.get(role)?)))
    else {
        return Err(error_with_hint(
            format!("only a role that needs `{role}` can use its values"),
            format!("add `needs: [{role}]`"),
        ));
    };
    if !names.iter().any(|known| known == name) {
        let hint = suggest::hint(name, &names.iter().map(String::as_str).collect::<Vec<_>>(), "value");
        return Err(error_with_hint(format!("the role `{role}` does not publish `{name}`"), hint));
    }
    let groups = scope.view.of_role(&origin.recipe, role);
    let Some(node) = groups.iter().find_map(|group| group.nodes.first()) else {
        return Err(error_with_hint(
            format!("no node has the role `{role}`, which publishes `{name}`"),
            "give its group a node",
        ));
    };
    if scope.node.as_ref().is_some_and(|reader| reader.group == node.group) {
        let message = format!("`{}` cannot use its own value `{name}`", node.group);
        return Err(error_with_hint(message, "put the roles into two groups"));
    }
    let value = node.values.get(&NodeValues::key(StepKind::Publish, &origin.recipe, name));
    if value.is_none() {
        note_missing(&node.name);
    }
    Ok(use_published(value.unwrap_or_default()))
}
