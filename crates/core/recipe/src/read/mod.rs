//! Reads `recipe.yaml` and the files next to it.

mod changes;
mod data;
mod features;
mod files;
pub(crate) mod node_settings;
mod parts;
mod schema;
mod source_pattern;
mod steps;
mod systems;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Node, Scalar, SourceId, SourceMap, Span, Spanned, Style, Tree, codes, suggest};
use muster_types::text;

use self::node_settings::Copying;
use crate::model::{AccessSpec, HookKind, HookSpec, Recipe, Role, SecretSpec};
use crate::{CopySource, is_named_condition};

/// The file that makes a folder a recipe.
const MAIN: &str = "recipe.yaml";

/// The files in the folder of a recipe, by their paths in it.
#[derive(Default)]
pub struct RecipeFiles<'a> {
    pub texts: BTreeMap<String, String>,
    /// Those that are binary or large.
    pub copies: BTreeMap<String, CopiedFile<'a>>,
}

pub struct CopiedFile<'a> {
    pub source: CopySource,
    /// For a recipe that needs its bytes, as for a template. The error is the reason.
    pub read: Box<dyn Fn() -> Result<Vec<u8>, String> + 'a>,
}

impl RecipeFiles<'_> {
    fn names(&self) -> impl Iterator<Item = &str> {
        self.texts.keys().chain(self.copies.keys()).map(String::as_str)
    }
}

impl Recipe {
    /// Reads a recipe from the files of its folder. `folder` is the folder's name in messages.
    pub fn read(
        name: &str,
        folder: &str,
        files: &RecipeFiles<'_>,
        sources: &mut SourceMap,
    ) -> (Option<Recipe>, Vec<Diagnostic>) {
        let Some(text) = files.texts.get(MAIN) else {
            let message = format!("the folder `{folder}` has no `{MAIN}`");
            let hint = format!("create `{folder}/{MAIN}`, or remove the folder");
            return (None, vec![Diagnostic::error(codes::RECIPE_BAD, message, hint)]);
        };
        let (tree, diagnostics) = muster_doc::parse(sources, &format!("{folder}/{MAIN}"), text);
        let mut out = Findings { diagnostics, templates: true };
        let Some(tree) = tree else { return (None, out.diagnostics) };
        let mut texts = Texts { folder, files, sources, added: BTreeMap::new(), used: BTreeSet::new() };
        let recipe = recipe(name, &tree, &mut texts, &mut out);
        texts.unused(&tree, &mut out);
        (recipe, out.diagnostics)
    }
}

fn recipe(name: &str, tree: &Tree, texts: &mut Texts<'_>, out: &mut Findings) -> Option<Recipe> {
    let mut map = MapReader::new(tree, "the recipe", out)?;
    if let Some(given) = map.optional::<Spanned<String>>("name", out)
        && given.value != name
    {
        let message = format!("the recipe is named `{}`, but its folder is `{name}`", given.value);
        let found = Diagnostic::error(codes::RECIPE_BAD, message, "give both the same name");
        out.push(found.at(given.span, "not the folder's name"));
    }
    let mut common = role(name, &mut map, texts, out);
    common.hooks.extend(changes::survey(&mut map, texts, out));
    let mut roles = BTreeMap::new();
    if let Some(tree) = map.get("roles").filter(|tree| !tree.is_null()) {
        let entries = MapReader::new(tree, "`roles`", out).map_or(&[][..], |map| map.entries());
        for (key, tree) in entries {
            let what = format!("the role `{}`", key.text);
            let nothing = Tree { node: Node::Map(Vec::new()), span: key.span };
            let tree = if tree.is_null() { &nothing } else { tree };
            let Some(mut map) = MapReader::new(tree, &what, out) else { continue };
            let read = role(&format!("{name}.{}", key.text), &mut map, texts, out);
            map.finish(out);
            roles.insert(key.text.clone(), read);
        }
    }
    let systems = systems::read(&mut map, out);
    let test = map.get("test").filter(|tree| !tree.is_null()).cloned();
    map.finish(out);
    let description = common.description.clone();
    let recipe = Recipe { name: name.to_owned(), description, common, roles, systems, test };
    refer(&recipe, out);
    changes::check_references(&recipe, out);
    shared_secrets(&recipe, out);
    Some(recipe)
}

/// Reports secrets that roles share but define differently.
fn shared_secrets(recipe: &Recipe, out: &mut Findings) {
    let mut first: BTreeMap<&String, &SecretSpec> = BTreeMap::new();
    let parts = std::iter::once(&recipe.common).chain(recipe.roles.values());
    for (name, secret) in parts.flat_map(|part| &part.secrets) {
        let known = first.entry(name).or_insert(secret);
        if (known.bytes, known.form) != (secret.bytes, secret.form) {
            let message = format!("the secret `{name}` is defined twice with different settings");
            let found = Diagnostic::error(codes::RECIPE_BAD, message, "define it once, above the roles");
            out.push(found.at(secret.span, "again").related(known.span, "first"));
        }
    }
}

/// Checks references to variables and to other roles.
fn refer(recipe: &Recipe, out: &mut Findings) {
    let roles: Vec<&str> = recipe.roles.keys().map(String::as_str).collect();
    let parts =
        std::iter::once((None, &recipe.common)).chain(recipe.roles.iter().map(|(name, role)| (Some(name), role)));
    for (name, part) in parts {
        let shared = recipe.common.vars.keys().chain(part.vars.keys());
        let vars: BTreeSet<&str> = shared.map(String::as_str).collect();
        let vars: Vec<&str> = vars.into_iter().collect();
        let mut known = vars.clone();
        for (name, value) in recipe.common.named_values.iter().chain(&part.named_values) {
            if vars.contains(&name.as_str()) {
                let message = format!("`{name}` is both a variable and an entry of `let`");
                let found = Diagnostic::error(codes::RECIPE_BAD, message, "rename the entry of `let`");
                out.push(found.at(value.span, "this entry"));
            }
            known.push(name);
        }
        let conditions = part.conditions().filter(|when| is_named_condition(&when.value)).map(|when| (when, &known));
        // Secrets belong to the cluster, while named values belong to a node.
        let of_secrets = part.secrets.values().filter_map(|secret| Some((secret.when.as_ref()?, &vars)));
        for (when, names) in conditions.chain(of_secrets).filter(|(when, names)| !names.contains(&when.value.as_str()))
        {
            let message = format!("`when` refers to `{}`, which is not a variable of the recipe", when.value);
            let hint = suggest::hint(&when.value, names, "variable");
            out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(when.span, "no such variable"));
        }
        let on = part.hooks.values().filter_map(|hook| hook.on.as_ref());
        for role in on.chain(&part.needs).filter(|role| !roles.contains(&role.value.as_str())) {
            let message = format!("the recipe has no role `{}`", role.value);
            let hint = suggest::hint(&role.value, &roles, "role");
            out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(role.span, "no such role"));
        }
        for need in part.needs.iter().filter(|need| Some(&need.value) == name) {
            let message = format!("the role `{}` needs itself", need.value);
            let hint = "remove it from its own `needs`";
            out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(need.span, "itself"));
        }
    }
}

/// `owner` names the role, as in `registry.server`.
fn role(owner: &str, map: &mut MapReader<'_>, texts: &mut Texts<'_>, out: &mut Findings) -> Role {
    let cloud_init = map.field("cloud_init").filter(|field| !field.tree.is_null());
    if let Some(field) = cloud_init.filter(|field| field.tree.as_map().is_none()) {
        field.wrong("a mapping", "write cloud-config as a mapping", out);
    }
    let (access, find) = access(map, texts, out).unzip();
    let mut hooks = parts::hooks(map, out);
    hooks.extend(find.flatten().map(|find| (HookKind::FindAccess, find)));
    let mut role = Role {
        vars: schema::vars(map, out),
        named_values: features::named_values(map, out),
        secrets: parts::secrets(map, out),
        access,
        health: map.get("health").filter(|tree| !tree.is_null()).cloned(),
        on: map.get("on").filter(|tree| !tree.is_null()).cloned(),
        certificates: map.get("certificates").filter(|tree| !tree.is_null()).cloned(),
        cloud_init: cloud_init.map(|field| field.tree.clone()),
        shared_folders: parts::shared_folders(map, out),
        hooks,
        one_at_a_time: map.optional("one_at_a_time", out),
        changes: changes::read(map, texts, out),
        optional: map.optional("optional", out).unwrap_or_default(),
        keep: map.optional("keep", out),
        data: data::read(node_settings::Author::Recipe, map, out),
        needs: parts::needs(map, out),
        ..features::switchable(owner, map, texts, out)
    };
    role.steps.extend(steps::read(map, texts, out));
    features::add(owner, &mut role, map, texts, out);
    role
}

/// The names in entries of the form `{{ vars.NAME }}` or `{{ NAME }}`.
fn port_vars(ports: Option<&Tree>) -> Vec<String> {
    let entries = ports.map_or(&[][..], |tree| tree.as_seq().unwrap_or(std::slice::from_ref(tree)));
    let name = |entry: &Tree| {
        let code = entry.as_str()?.strip_prefix("{{")?.strip_suffix("}}")?.trim();
        Some(code.strip_prefix("vars.").unwrap_or(code).to_owned())
    };
    entries.iter().filter_map(name).collect()
}

fn access(
    map: &mut MapReader<'_>,
    texts: &mut Texts<'_>,
    out: &mut Findings,
) -> Option<(AccessSpec, Option<HookSpec>)> {
    let mut map = MapReader::new(map.get("access").filter(|tree| !tree.is_null())?, "`access`", out)?;
    let program = map.required("program", "write the path of the program that tries and confirms the settings", out);
    let files: Vec<String> = map.list("files", true, out);
    if files.is_empty() {
        map.missing("files", "list the paths of the files with the settings", out);
    }
    let find = map.optional::<Spanned<String>>("find", out).and_then(|name| texts.scalar(&name, out));
    map.finish(out);
    let find = find.map(|command| HookSpec { on: None, each: false, command, timeout: Duration::from_mins(1) });
    Some((AccessSpec { program: program?, files }, find))
}

/// The other files of the folder; each used one is added to the sources.
struct Texts<'a> {
    folder: &'a str,
    files: &'a RecipeFiles<'a>,
    sources: &'a mut SourceMap,
    added: BTreeMap<String, SourceId>,
    used: BTreeSet<String>,
}

impl node_settings::Neighbours for Texts<'_> {
    fn template(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<Tree> {
        self.scalar(name, out)
    }

    fn bytes(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<Spanned<Vec<u8>>> {
        if let Some(file) = self.files.copies.get(&name.value) {
            return self.read_copied(name, (file.read)(), out).map(|value| Spanned { value, span: name.span });
        }
        let text = self.scalar(name, out)?;
        Some(Spanned { value: text.as_str()?.into(), span: text.span })
    }

    fn copying(&mut self, name: &Spanned<String>, _: Option<bool>, _: &mut Findings) -> Copying {
        let Some(file) = self.files.copies.get(&name.value) else { return Copying::InDocument };
        self.used.insert(name.value.clone());
        Copying::ByHash(file.source.clone())
    }

    fn below(&mut self, folder: &Spanned<String>, _: &mut Findings) -> Option<Vec<String>> {
        let prefix = format!("{}/", folder.value.trim_end_matches('/'));
        let texts = self.files.texts.range(prefix.clone()..).map_while(|(path, _)| path.strip_prefix(&prefix));
        let copies = self.files.copies.range(prefix.clone()..).map_while(|(path, _)| path.strip_prefix(&prefix));
        let mut paths: Vec<String> = texts.chain(copies).map(str::to_owned).collect();
        paths.sort();
        (!paths.is_empty()).then_some(paths)
    }
}

impl Texts<'_> {
    fn read_copied<T>(&mut self, name: &Spanned<String>, read: Result<T, String>, out: &mut Findings) -> Option<T> {
        self.used.insert(name.value.clone());
        let refuse = |reason| {
            let message = format!("the folder `{}` cannot be read: {reason}", self.folder);
            let hint = "templates and scripts must be text; other files can be copied with `source`";
            out.push(Diagnostic::error(codes::RECIPE_LOADING, message, hint).at(name.span, "this file"));
        };
        read.map_err(refuse).ok()
    }

    fn text(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<String> {
        if let Some(file) = self.files.copies.get(&name.value) {
            let shown = format!("`{}`", name.value);
            let text = (file.read)().and_then(|bytes| text::verbatim(&shown, bytes).map_err(|error| error.to_string()));
            return self.read_copied(name, text, out);
        }
        let text = self.files.texts.get(&name.value).cloned();
        if text.is_none() {
            let known: Vec<&str> = self.files.names().filter(|file| *file != MAIN).collect();
            let message = format!("the folder `{}` has no file `{}`", self.folder, name.value);
            let hint = suggest::hint(&name.value, &known, "file");
            out.push(Diagnostic::error(codes::FILE_MISSING, message, hint).at(name.span, "no such file"));
        }
        text
    }

    fn scalar(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<Tree> {
        let text = self.text(name, out)?;
        self.used.insert(name.value.clone());
        let source = *self
            .added
            .entry(name.value.clone())
            .or_insert_with(|| self.sources.add(format!("{}/{}", self.folder, name.value), text.clone()));
        let span = Span { source, start: 0, end: text.len() };
        Some(Tree { node: Node::Scalar(Scalar { text, style: Style::Block }), span })
    }

    /// Warns of unused files, which are probably a mistake; Markdown files are ignored.
    fn unused(&self, tree: &Tree, out: &mut Findings) {
        let notes = |name: &str| name == MAIN || name.to_ascii_lowercase().ends_with(".md");
        for name in self.files.names().filter(|name| !notes(name) && !self.used.contains(*name)) {
            let message = format!("nothing in the recipe refers to `{}/{name}`", self.folder);
            let hint = "name it under `files`, or remove it";
            let at = Span { end: tree.span.start, ..tree.span };
            out.push(Diagnostic::warning(codes::RECIPE_BAD, message, hint).at(at, "this recipe"));
        }
    }
}
