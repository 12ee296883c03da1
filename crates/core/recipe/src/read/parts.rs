//! Reads secrets, shared folders, reloads, hooks and needs of a recipe.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use muster_doc::read::{Field, Findings, MapReader, int};
use muster_doc::{Diagnostic, Key, Node, Spanned, Tree, codes};

use crate::model::{HookKind, HookSpec, SecretForm, SecretSpec, SharedFolder};
use crate::read_condition;

/// Default number of random bytes in a secret.
const SECRET_BYTES: usize = 32;
const SECRET_BYTES_MIN: i128 = 16;
const SECRET_BYTES_MAX: i128 = 1024;

pub(super) const HOOK_TIMEOUT: Duration = Duration::from_mins(10);
const CLUSTER_HEALTH_TIMEOUT: Duration = Duration::from_mins(2);

const FORMS: [(&str, SecretForm); 5] = [
    ("base64", SecretForm::Base64),
    ("hex", SecretForm::Hex),
    ("text", SecretForm::Text),
    ("ssh-key", SecretForm::SshKey),
    ("ca", SecretForm::Authority),
];

pub(super) fn secrets(map: &mut MapReader<'_>, out: &mut Findings) -> BTreeMap<String, SecretSpec> {
    let Some(tree) = map.get("secrets").filter(|tree| !tree.is_null()) else { return BTreeMap::new() };
    let entries = MapReader::new(tree, "`secrets`", out).map_or(&[][..], |map| map.entries());
    entries.iter().filter_map(|(key, tree)| Some((key.text.clone(), secret(key, tree, out)?))).collect()
}

/// Whether templates can write it after a dot.
pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_lowercase())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
}

fn secret(key: &Key, tree: &Tree, out: &mut Findings) -> Option<SecretSpec> {
    if !is_name(&key.text) {
        let message = format!("`{}` cannot be the name of a secret", key.text);
        let hint = "use lower-case letters, digits and `_`: templates refer to it as `secrets.munge_key`";
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(key.span, "not a name"));
        return None;
    }
    let what = format!("the secret `{}`", key.text);
    let nothing = Tree { node: Node::Map(Vec::new()), span: key.span };
    let mut map = MapReader::new(if tree.is_null() { &nothing } else { tree }, &what, out)?;
    let bytes = map.field("bytes").and_then(|field| int(&field, SECRET_BYTES_MIN, SECRET_BYTES_MAX, out));
    let form = map.field("as").and_then(|field| field.choice(&FORMS, out));
    let help = map.optional("help", out).unwrap_or_default();
    let when = map.optional("when", out);
    map.finish(out);
    Some(SecretSpec {
        span: key.span,
        bytes: bytes.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(SECRET_BYTES),
        form: form.unwrap_or(SecretForm::Text),
        help,
        when,
    })
}

pub(super) fn shared_folders(map: &mut MapReader<'_>, out: &mut Findings) -> Vec<SharedFolder> {
    let Some(tree) = map.get("shared_folders").filter(|tree| !tree.is_null()) else { return Vec::new() };
    let entries = MapReader::new(tree, "`shared_folders`", out).map_or(&[][..], |map| map.entries());
    entries.iter().filter_map(|(key, tree)| shared_folder(key, tree, out)).collect()
}

fn shared_folder(key: &Key, tree: &Tree, out: &mut Findings) -> Option<SharedFolder> {
    let path = PathBuf::from(&key.text);
    let plain = path.components().all(|part| !matches!(part, std::path::Component::ParentDir));
    if !path.is_absolute() || !plain || path.parent().is_none() {
        let message = format!("`{}` cannot be a shared folder", key.text);
        let hint = "write the absolute path of a folder on the nodes, as in `/home`";
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(key.span, "not an absolute path"));
        return None;
    }
    let mut when = None;
    if !tree.is_null() {
        let what = format!("the shared folder `{}`", key.text);
        let mut map = MapReader::new(tree, &what, out)?;
        when = map.get("when").and_then(|when| read_condition(when, out));
        map.finish(out);
    }
    Some(SharedFolder { path, span: key.span, when })
}

/// A list of `{name, files, command, timeout}`; the values may be templates, so it stays a tree.
pub(super) fn reload(map: &mut MapReader<'_>, out: &mut Findings) -> Option<Tree> {
    let field = map.field("reload").filter(|field| !field.tree.is_null())?;
    for item in field.items(false, out) {
        let Some(mut map) = MapReader::new(item.tree, "a reload", out) else { continue };
        let _: Option<String> = map.required("name", "add the name of the service that it reloads", out);
        let files: Vec<String> = map.list("files", false, out);
        if files.is_empty() {
            map.missing("files", "list the files whose changes trigger it, as in `files: [/etc/app.conf]`", out);
        }
        let _: Option<String> = map.required("command", "write the command that makes the service load the files", out);
        for key in ["timeout", "on_remove", "undo", "after", "when", "each"] {
            let _: Option<Tree> = map.optional(key, out);
        }
        super::changes::irreversible(&mut map, out);
        map.finish(out);
    }
    Some(field.tree.clone())
}

/// Reads `hooks` and `cluster_health`.
pub(super) fn hooks(map: &mut MapReader<'_>, out: &mut Findings) -> BTreeMap<HookKind, HookSpec> {
    let mut hooks = BTreeMap::new();
    let check = map.field(HookKind::ClusterHealth.as_str()).filter(|field| !field.tree.is_null());
    let check = check.and_then(|field| hook(&field, "`cluster_health`", CLUSTER_HEALTH_TIMEOUT, out));
    hooks.extend(check.map(|check| (HookKind::ClusterHealth, check)));
    let Some(tree) = map.get("hooks").filter(|tree| !tree.is_null()) else { return hooks };
    let Some(mut map) = MapReader::new(tree, "`hooks`", out) else { return hooks };
    for kind in HookKind::OF_NODES {
        let Some(field) = map.field(kind.as_str()) else { continue };
        let Some(hook) = hook(&field, &format!("the hook `{}`", kind.as_str()), HOOK_TIMEOUT, out) else { continue };
        if kind == HookKind::Left && hook.on.is_none() {
            let message = "the hook `left` cannot run on the node itself, whose machine is gone";
            let found = Diagnostic::error(codes::RECIPE_BAD, message, "name the role that runs it, as in `on: head`");
            out.push(found.at(field.tree.span, "no `on`"));
        }
        hooks.insert(kind, hook);
    }
    map.finish(out);
    hooks
}

fn hook(field: &Field<'_>, what: &str, timeout: Duration, out: &mut Findings) -> Option<HookSpec> {
    const HINT: &str = "write a shell command, as in `command: drain-node {{ node.name }}`";
    let mut map = MapReader::new(field.tree, what, out)?;
    let on = map.optional("on", out);
    let each = map.optional("each", out).unwrap_or(false);
    let command = map.required::<Tree>("command", HINT, out);
    let timeout = map.optional::<Duration>("timeout", out).unwrap_or(timeout);
    map.finish(out);
    let command = command?;
    if command.as_str().is_none_or(|text| text.trim().is_empty()) {
        Field::new("command", &command).wrong("a command", HINT, out);
        return None;
    }
    Some(HookSpec { on, each, command, timeout })
}

pub(super) fn needs(map: &mut MapReader<'_>, out: &mut Findings) -> Vec<Spanned<String>> {
    map.list("needs", true, out)
}
