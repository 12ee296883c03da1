//! Describes the content of a recipe.

use std::collections::BTreeMap;
use std::path::Path;

use muster_app::document::{Document, VERSION, Version, milliseconds};
use muster_app::error::Failure;
use muster_doc::template::to_plain_value;
use muster_doc::{Node, Tree, scalar, suggest};
use muster_recipe::{Function, HookKind, HookSpec, Pattern, Recipe, Schema, Var, VarKind};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Number, Value, json};

use super::{RecipeRole, roles};

/// The content of a recipe, or of one of its roles.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RecipeContent<'a> {
    version: Version,
    name: &'a str,
    /// The requested role.
    role: Option<&'a str>,
    /// The recipe's folder, or `built-in`.
    from: &'a str,
    description: &'a str,
    roles: Vec<RecipeRole<'a>>,
    vars: Vec<RecipeVariable<'a>>,
    /// Roles that must be ready first.
    needs: Vec<&'a str>,
    /// As in the recipe; may be templates.
    packages: Vec<String>,
    /// TCP ports that must accept connections for a healthy node.
    ports: Vec<u16>,
    /// Generated once for each cluster.
    secrets: Vec<RecipeSecret<'a>>,
    files: Vec<RecipePath<'a>>,
    /// Folders that are shared by all nodes that have them.
    shared_folders: Vec<RecipePath<'a>>,
    reload: Vec<RecipeReload>,
    hooks: Vec<RecipeHook<'a>>,
    /// In the order in which they run.
    steps: Vec<RecipeStep<'a>>,
    /// The data that it owns, by name.
    data: std::collections::BTreeMap<&'a str, muster_types::DataKind>,
}

/// An entry of a recipe that becomes a script on the nodes.
#[derive(Debug, Serialize, JsonSchema)]
struct RecipeStep<'a> {
    /// `repositories`, `archives`, `pip`, `disks`, `units`, `once` or `publish`.
    kind: &'a str,
    name: &'a str,
}

/// A variable of a recipe.
#[derive(Debug, Serialize, JsonSchema)]
struct RecipeVariable<'a> {
    name: &'a str,
    help: &'a str,
    /// Whether it has no default.
    required: bool,
    default: Value,
    #[serde(flatten)]
    takes: VariableSchema<'a>,
}

/// The allowed values of a variable, or of a list item.
#[derive(Debug, Serialize, JsonSchema)]
struct VariableSchema<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    min: Option<Number>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<Number>,
    /// A regular expression that the whole value must match.
    #[serde(skip_serializing_if = "Option::is_none")]
    pattern: Option<&'a str>,
    /// The allowed values; absent if there is no restriction.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    choices: &'a [String],
    /// For lists: the allowed items.
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<Box<VariableSchema<'a>>>,
    /// For mappings: the allowed keys; absent if there is no restriction.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<Vec<RecipeVariable<'a>>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct RecipeSecret<'a> {
    name: &'a str,
    /// Number of random bytes.
    bytes: usize,
    /// The encoding: `base64`, `hex`, `text`, `ssh-key` or `ca`.
    #[serde(rename = "as")]
    form: &'a str,
    help: &'a str,
}

#[derive(Debug, Serialize, JsonSchema)]
struct RecipePath<'a> {
    path: &'a Path,
    /// The variable that must be set for this path to be created.
    when: Option<&'a str>,
}

/// A command that runs when one of its files has changed.
#[derive(Debug, Serialize, JsonSchema)]
struct RecipeReload {
    name: String,
    files: Vec<String>,
    command: String,
}

/// A command that runs before or after a membership change.
#[derive(Debug, Serialize, JsonSchema)]
struct RecipeHook<'a> {
    /// `join`, `drain`, `resume`, `stop`, `leave`, `left` or `cluster_health`.
    name: &'a str,
    /// The group on whose nodes it runs; null for the node itself.
    on: Option<&'a str>,
    command: Option<&'a str>,
    timeout_ms: u64,
}

impl Document for RecipeContent<'_> {}

impl<'a> RecipeContent<'a> {
    pub fn new(function: &'a Function<'a>, role: Option<&'a str>, from: &'a str) -> Self {
        let recipe = function.recipe;
        let secrets = function.secrets().into_iter();
        let files = function.parts.iter().flat_map(|part| &part.files);
        let folders = function.shared_folders().into_iter();
        Self {
            version: VERSION,
            name: &recipe.name,
            role,
            from,
            description: description(function, role),
            roles: roles(recipe),
            vars: variables(&function.vars()),
            needs: function.needs().iter().map(|need| need.value.as_str()).collect(),
            packages: packages(function),
            ports: function.ports().into_iter().collect(),
            secrets: secrets
                .map(|(name, secret)| {
                    let (bytes, form, help) = (secret.bytes, secret.form.as_str(), secret.help.as_str());
                    RecipeSecret { name, bytes, form, help }
                })
                .collect(),
            files: files
                .map(|file| RecipePath {
                    path: Path::new(&file.path.value),
                    when: file.when.as_ref().map(|when| when.value.as_str()),
                })
                .collect(),
            shared_folders: folders
                .map(|folder| RecipePath {
                    path: &folder.path,
                    when: folder.when.as_ref().map(|when| when.value.as_str()),
                })
                .collect(),
            reload: reloads(function)
                .into_iter()
                .map(|(name, files, command)| RecipeReload { name, files, command })
                .collect(),
            data: function.data().into_iter().map(|(name, (data, _))| (name, data.kind)).collect(),
            steps: function
                .steps()
                .into_iter()
                .map(|step| RecipeStep { kind: step.kind.key(), name: step.name.value.trim_end_matches(".service") })
                .collect(),
            hooks: hooks(function)
                .into_iter()
                .map(|(name, hook)| RecipeHook {
                    name,
                    on: hook.on.as_ref().map(|on| on.value.as_str()),
                    command: hook.command.as_str(),
                    timeout_ms: milliseconds(hook.timeout),
                })
                .collect(),
        }
    }
}

fn variables<'a>(vars: &BTreeMap<&'a str, &'a Var>) -> Vec<RecipeVariable<'a>> {
    let documents = vars.iter().map(|(name, var)| RecipeVariable {
        name,
        help: &var.help,
        required: var.default.is_none(),
        default: var.default.as_ref().map(value).unwrap_or_default(),
        takes: VariableSchema::new(&var.schema),
    });
    documents.collect()
}

impl<'a> VariableSchema<'a> {
    fn new(of: &'a Schema) -> Self {
        let limit = |limit: Option<f64>| number(&limit?.to_string()).as_number().cloned();
        let keys = of.keys.as_ref().map(|keys| keys.iter().map(|(name, var)| (name.as_str(), var)).collect());
        Self {
            kind: of.kind.as_str(),
            min: limit(of.min),
            max: limit(of.max),
            pattern: of.pattern.as_ref().map(Pattern::as_str),
            choices: &of.choices,
            items: of.items.as_ref().filter(|_| of.kind == VarKind::List).map(|items| Box::new(Self::new(items))),
            keys: keys.as_ref().map(variables),
        }
    }
}

/// If a recipe has roles and none was given, returns the part that all roles share.
pub fn function<'r>(recipe: &'r Recipe, role: Option<&str>) -> Result<Function<'r>, Failure> {
    if role.is_none() {
        return Ok(Function { recipe, parts: vec![&recipe.common] });
    }
    recipe.function(role).map_err(|fault| {
        let roles: Vec<&str> = recipe.roles.keys().map(String::as_str).collect();
        Failure::usage(fault, suggest::hint(role.unwrap_or_default(), &roles, "role"))
    })
}

pub fn description<'r>(function: &Function<'r>, role: Option<&str>) -> &'r str {
    let own = role.and_then(|role| function.recipe.roles.get(role)).map(|role| role.description.trim());
    own.filter(|own| !own.is_empty()).unwrap_or(function.recipe.description.trim())
}

pub fn hooks<'r>(function: &Function<'r>) -> Vec<(&'static str, &'r HookSpec)> {
    let mut hooks = function.hooks();
    hooks.retain(|kind, _| !matches!(kind, HookKind::SurveyAsk | HookKind::SurveyDecide));
    hooks.into_iter().map(|(kind, hook)| (kind.as_str(), hook)).collect()
}

/// As in the recipe; may be templates.
pub fn packages(function: &Function<'_>) -> Vec<String> {
    let trees = function.sections().filter_map(|part| part.packages.as_ref());
    let items = trees.flat_map(|tree| tree.as_seq().map_or_else(|| vec![tree], |items| items.iter().collect()));
    items.map(|item| item.as_str().map_or_else(|| plain(item), str::to_owned)).collect()
}

/// Name, files and command of each reload; a later one replaces an earlier one with the same name.
pub fn reloads(function: &Function<'_>) -> Vec<(String, Vec<String>, String)> {
    let mut reloads: Vec<(String, Vec<String>, String)> = Vec::new();
    let items = function.sections().filter_map(|part| part.reload.as_ref()?.as_seq()).flatten();
    for item in items {
        let text = |key: &str| item.get(key).map(first_line).unwrap_or_default();
        let files = item.get("files").and_then(Tree::as_seq).unwrap_or_default().iter().map(first_line).collect();
        reloads.retain(|(name, ..)| *name != text("name"));
        reloads.push((text("name"), files, text("command")));
    }
    reloads
}

pub fn first_line(tree: &Tree) -> String {
    let text = tree.as_str().unwrap_or_default().trim();
    let first = text.lines().next().unwrap_or_default();
    if first.len() < text.len() { format!("{first} …") } else { first.to_owned() }
}

/// Formats a value on one line.
pub fn plain(tree: &Tree) -> String {
    match value(tree) {
        Value::String(text) if text.is_empty() => "\"\"".to_owned(),
        Value::String(text) => text,
        Value::Null => "(nothing)".to_owned(),
        value => value.to_string(),
    }
}

/// The value as templates see it.
pub fn value(tree: &Tree) -> Value {
    match &tree.node {
        Node::Null => Value::Null,
        Node::Scalar(written) => match (scalar::bool(&written.text), to_plain_value(tree).as_str()) {
            (_, Some(text)) => json!(text),
            (Some(value), None) => json!(value),
            (None, None) => number(&written.text),
        },
        Node::Seq(items) => Value::Array(items.iter().map(value).collect()),
        Node::Map(entries) => {
            Value::Object(entries.iter().map(|(key, tree)| (key.text.clone(), value(tree))).collect())
        }
    }
}

fn number(text: &str) -> Value {
    let whole = scalar::int(text).and_then(|number| i64::try_from(number).ok());
    whole.map_or_else(|| json!(scalar::float(text)), |whole| json!(whole))
}
