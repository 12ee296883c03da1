//! Reads the keys of a recipe that become steps or scripts: software from other sources, disks, units, `once` and `publish`.

use std::time::Duration;

use muster_cloudinit::full_unit_name;
use muster_doc::read::is_template;
use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Key, Node, Spanned, Tree, codes};

use super::node_settings::Neighbours;
use super::parts::HOOK_TIMEOUT;
use crate::model::{Step, StepKind};
use crate::{read_condition, scripts};

const INSTALL_TIMEOUT: Duration = Duration::from_mins(30);
/// Leaves room for a prefix in the name of a reload step.
const NAME_BYTES_MAX: usize = 50;

/// Reads the kinds that only the roles of recipes have.
pub(super) fn read(map: &mut MapReader<'_>, texts: &mut dyn Neighbours, out: &mut Findings) -> Vec<Step> {
    let mut steps = Vec::new();
    for kind in [StepKind::Archive, StepKind::Pip, StepKind::Once, StepKind::Publish] {
        steps.extend(of_kind(kind, map, texts, out));
    }
    for path in map.list::<Spanned<String>>(StepKind::Disk.key(), true, out) {
        let commands = scripts::disk(&path.value);
        steps.extend(named(StepKind::Disk, path, out).map(|step| Step { commands, ..step }));
    }
    steps
}

pub(super) fn of_kind(
    kind: StepKind,
    map: &mut MapReader<'_>,
    texts: &mut dyn Neighbours,
    out: &mut Findings,
) -> Vec<Step> {
    let Some(tree) = map.get(kind.key()).filter(|tree| !tree.is_null()) else { return Vec::new() };
    let what = format!("`{}`", kind.key());
    let entries = MapReader::new(tree, &what, out).map_or(&[][..], |map| map.entries());
    entries.iter().filter_map(|(key, tree)| entry(kind, key, tree, texts, out)).collect()
}

/// A step without commands, if its name can be used in scripts without quotes.
pub(super) fn named(kind: StepKind, name: Spanned<String>, out: &mut Findings) -> Option<Step> {
    let is_path = matches!(kind, StepKind::Archive | StepKind::Pip | StepKind::Disk);
    let is_word = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_alphanumeric())
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    let (fits, hint) = if is_path {
        let fits = name.value.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_word));
        (fits, "write an absolute path of at most 50 letters, digits, dots, dashes and underscores, as in `/opt/app`")
    } else {
        (is_word(&name.value), "use at most 50 letters, digits, dots, dashes and underscores")
    };
    // The reader of typed steps checks the others.
    let is_checked = is_path
        || matches!(kind, StepKind::Once | StepKind::Publish)
        || kind == StepKind::Repository && !is_template(&name.value);
    if is_checked && (!fits || name.value.len() > NAME_BYTES_MAX) {
        let message = format!("`{}` cannot be an entry of `{}`", name.value, kind.key());
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(name.span, "not allowed"));
        return None;
    }
    let timeout = if kind.installs() || kind.is_of_path() { INSTALL_TIMEOUT } else { HOOK_TIMEOUT };
    Some(Step {
        kind,
        name,
        commands: String::new(),
        settings: Vec::new(),
        files: Vec::new(),
        timeout,
        irreversible: None,
        when: None,
        each: None,
    })
}

fn entry(kind: StepKind, key: &Key, tree: &Tree, texts: &mut dyn Neighbours, out: &mut Findings) -> Option<Step> {
    let name =
        if kind == StepKind::Unit && !is_template(&key.text) { full_unit_name(&key.text) } else { key.text.clone() };
    let mut step = named(kind, Spanned { value: name, span: key.span }, out)?;
    if kind == StepKind::Pip {
        let requirements = lines(Some(Field::new(&key.text, tree)), out);
        return Some(with_texts(step, [("requirements", requirements)]));
    }
    let what = format!("`{}` of `{}`", key.text, kind.key());
    let nothing = Tree { node: Node::Map(Vec::new()), span: key.span };
    let mut map = MapReader::new(if tree.is_null() { &nothing } else { tree }, &what, out)?;
    read_common(&mut step, &mut map, out);
    let step = match kind {
        StepKind::Repository => repository(step, &mut map, texts, out),
        StepKind::Archive => archive(step, &mut map, out),
        StepKind::Ensure => {
            Some(with_keys(step, &mut map, &["test", "command", "undo", "user", "env", "after", "before"]))
        }
        StepKind::FileSystem => {
            let device = required(&mut map, "device", "write what is mounted, as in `device: LABEL=data`", out);
            device.and(Some(with_keys(step, &mut map, &["device", "type", "options", "pass"])))
        }
        StepKind::Unit => Some(unit(step, &mut map, out)),
        _ => required(&mut map, "command", "write a shell command", out).map(|commands| Step { commands, ..step }),
    };
    map.finish(out);
    step
}

fn unit(mut step: Step, map: &mut MapReader<'_>, out: &mut Findings) -> Step {
    let files = map.field("files").map(|field| field.tree);
    step.files = files.map(|files| files.as_seq().map_or(vec![files.clone()], <[_]>::to_vec)).unwrap_or_default();

    let choices = [("restart", "restart"), ("reload", "reload")];
    let on_change = map.field("on_change").and_then(|field| field.choice(&choices, out));
    let others = ["state", "before"].into_iter().filter_map(|key| Some((key, text(map.field(key), out)?)));
    with_texts(step, on_change.map(|word| ("on_change", word.to_owned())).into_iter().chain(others))
}

/// Reads the keys that several kinds have.
pub(super) fn read_common(step: &mut Step, map: &mut MapReader<'_>, out: &mut Findings) {
    if step.kind.runs_programs() {
        step.timeout = map.optional("timeout", out).unwrap_or(step.timeout);
    }
    if !matches!(step.kind, StepKind::Publish | StepKind::FileSystem | StepKind::Absent) {
        step.irreversible = super::changes::irreversible(map, out);
    }
    if !matches!(step.kind, StepKind::Archive | StepKind::Once | StepKind::Publish) {
        step.when = map.get("when").and_then(|when| read_condition(when, out));
        step.each = map.optional("each", out);
    }
}

pub(super) fn with_texts(mut step: Step, texts: impl IntoIterator<Item = (&'static str, String)>) -> Step {
    step.settings.extend(texts.into_iter().map(|(key, text)| (key, Tree::text(text, step.name.span))));
    step
}

/// Takes these keys as they are written. They are checked when their templates have been rendered.
pub(super) fn with_keys(mut step: Step, map: &mut MapReader<'_>, keys: &[&'static str]) -> Step {
    step.settings.extend(keys.iter().filter_map(|key| Some((*key, map.get(key)?.clone()))));
    step
}

fn repository(step: Step, map: &mut MapReader<'_>, texts: &mut dyn Neighbours, out: &mut Findings) -> Option<Step> {
    let hint = "write what follows `deb` in a sources.list, as in `source: https://example.org/debian stable main`";
    let source = required(map, "source", hint, out);
    let key = required(map, "key", "name the repository's signing key: a file next to this one, or an https URL", out);
    let packages = lines(map.field("packages"), out);
    let key = key?;
    let key = if key.starts_with("https://") {
        ("key_url", key)
    } else {
        let file = texts.template(&Spanned { value: key, span: map.get("key")?.span }, out)?;
        ("key", file.as_str()?.to_owned())
    };
    Some(with_texts(step, [("source", source?), key, ("packages", packages)]))
}

fn archive(step: Step, map: &mut MapReader<'_>, out: &mut Findings) -> Option<Step> {
    let url = required(map, "url", "write the address of a tar archive", out);
    let sha256 = required(map, "sha256", "write the archive's hash, as `sha256sum` prints it", out);
    let strip: u16 = map.optional("strip", out).unwrap_or_default();
    Some(with_texts(step, [("url", url?), ("sha256", sha256?), ("strip", strip.to_string())]))
}

/// A text that may be a template.
fn text(field: Option<Field<'_>>, out: &mut Findings) -> Option<String> {
    let field = field.filter(|field| !field.tree.is_null())?;
    let text = field.tree.as_str();
    if text.is_none() {
        field.wrong("a text", "write one value, in quotes if it begins with a brace", out);
    }
    text.map(str::to_owned)
}

fn required(map: &mut MapReader<'_>, key: &'static str, hint: &str, out: &mut Findings) -> Option<String> {
    let field = map.field(key).filter(|field| !field.tree.is_null());
    if field.is_none() {
        map.missing(key, hint, out);
    }
    text(field, out)
}

/// One text or a list of them, one in each line.
pub(super) fn lines(field: Option<Field<'_>>, out: &mut Findings) -> String {
    let Some(field) = field else { return String::new() };
    let items = field.tree.as_seq().unwrap_or(std::slice::from_ref(field.tree));
    let texts: Vec<String> = items.iter().filter_map(|item| text(Some(Field::new(field.name, item)), out)).collect();
    texts.join("\n")
}
