//! Reads `let` and `features` of a recipe, and the keys that a feature shares with a role.

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Key, Spanned, Tree, codes};

use super::node_settings::{self, Author, Neighbours as _};
use super::{Texts, parts, port_vars};
use crate::model::{Feature, RecipeFile, Role, Step};
use crate::{FileContent, read_condition};

/// Agents run a script in this folder when it leaves their configuration.
const REMOVAL_SCRIPTS: &str = "/etc/muster/on-remove/";

pub(super) fn named_values(map: &mut MapReader<'_>, out: &mut Findings) -> Vec<(String, Tree)> {
    named_entries(map, "let", out).into_iter().map(|(key, tree)| (key.text, tree)).collect()
}

/// Adds the features to a role. `owner` names the role, as in `registry.server`.
pub(super) fn add(owner: &str, role: &mut Role, map: &mut MapReader<'_>, texts: &mut Texts<'_>, out: &mut Findings) {
    for (key, tree) in named_entries(map, "features", out) {
        let what = format!("the feature `{}`", key.text);
        let Some(mut map) = MapReader::new(&tree, &what, out) else { continue };
        let when = condition(&mut map, out);
        let mut content = switchable(&format!("{owner}+{}", key.text), &mut map, texts, out);
        map.finish(out);
        let Some(when) = when else { continue };

        for own in content
            .files
            .iter()
            .filter_map(|file| file.when.as_ref())
            .chain(content.steps.iter().filter_map(|step| step.when.as_ref()))
        {
            let message = format!("a file of {what} has a condition of its own");
            let hint = "move the file to another feature, whose condition combines both under `let`";
            out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(own.span, "a second condition"));
        }
        role.files.extend(content.files.drain(..).map(|file| RecipeFile { when: Some(when.clone()), ..file }));
        role.steps.extend(content.steps.drain(..).map(|step| Step { when: Some(when.clone()), ..step }));
        role.features.push(Feature { when, content });
    }
}

/// Reads the keys that both roles and features have.
pub(super) fn switchable(owner: &str, map: &mut MapReader<'_>, texts: &mut Texts<'_>, out: &mut Findings) -> Role {
    let mut common = node_settings::read(Author::Recipe, map, texts, out);
    common.files.extend(removal_script(owner, map, texts, out));
    let internal_ports: Vec<u16> = map.list("internal_ports", true, out);
    let internal_port_vars = port_vars(map.get("internal_ports"));
    Role {
        description: map.optional("description", out).unwrap_or_default(),
        ports: [map.list("ports", true, out), internal_ports.clone()].concat(),
        port_vars: [port_vars(map.get("ports")), internal_port_vars.clone()].concat(),
        internal_ports,
        internal_port_vars,
        without_login: map.get("without_login").filter(|tree| !tree.is_null()).cloned(),
        without_tls: map.get("without_tls").filter(|tree| !tree.is_null()).cloned(),
        admit: map.get("admit").filter(|tree| !tree.is_null()).cloned(),
        closes: map.get("closes").filter(|tree| !tree.is_null()).cloned(),
        opens_access: map.get("opens_access").filter(|tree| !tree.is_null()).cloned(),
        starts: map.get("starts").filter(|tree| !tree.is_null()).cloned(),
        ..common
    }
}

fn condition(map: &mut MapReader<'_>, out: &mut Findings) -> Option<Spanned<String>> {
    let Some(when) = map.get("when") else {
        map.missing("when", "name one variable or one entry of `let`, as in `when: backups`", out);
        return None;
    };
    read_condition(when, out)
}

/// `on_remove` becomes a file, so the node still has it when the recipe has left.
fn removal_script(
    owner: &str,
    map: &mut MapReader<'_>,
    texts: &mut Texts<'_>,
    out: &mut Findings,
) -> Option<RecipeFile> {
    let tree = map.get("on_remove").filter(|tree| !tree.is_null())?;
    let content = if tree.as_str().is_some() {
        FileContent::Template(tree.clone())
    } else {
        let mut map = MapReader::new(tree, "`on_remove`", out)?;
        let source = map.required("source", "name a shell script in the recipe's folder", out);
        map.finish(out);
        FileContent::Bytes(texts.bytes(&source?, out)?)
    };
    Some(RecipeFile {
        path: Spanned { value: format!("{REMOVAL_SCRIPTS}{owner}"), span: tree.span },
        content,
        choices: None,
        is_deferred: false,
        each: None,
        mode: Some("0600".to_owned()),
        is_program: false,
        is_verbatim: false,
        is_once: false,
        owner: None,
        validate: None,
        changed_by_commands: false,
        needed_by_data: Some(false),
        when: None,
    })
}

fn named_entries(map: &mut MapReader<'_>, key: &'static str, out: &mut Findings) -> Vec<(Key, Tree)> {
    let Some(tree) = map.get(key).filter(|tree| !tree.is_null()) else { return Vec::new() };
    let what = format!("`{key}`");
    let entries = MapReader::new(tree, &what, out).map_or(&[][..], |map| map.entries());
    for (name, _) in entries.iter().filter(|(name, _)| !parts::is_name(&name.text)) {
        let message = format!("`{}` cannot be an entry of {what}", name.text);
        let hint = "use lower-case letters, digits and `_`, and begin with a letter";
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(name.span, "not a name"));
    }
    entries.to_vec()
}
