//! Reads `survey`, `check`, `together` and `files_first` of a recipe, and the reasons of `irreversible`.

use std::time::Duration;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Spanned, codes, scalar, suggest};

use super::Texts;
use crate::model::{ChangeSpec, CheckSpec, HookKind, HookSpec, Recipe, Together};

const CHECK_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) fn read(map: &mut MapReader<'_>, texts: &mut Texts<'_>, out: &mut Findings) -> ChangeSpec {
    ChangeSpec {
        check: check(map, texts, out),
        together: together(map, out),
        files_first: map.optional("files_first", out),
    }
}

pub(super) fn survey(map: &mut MapReader<'_>, texts: &mut Texts<'_>, out: &mut Findings) -> Vec<(HookKind, HookSpec)> {
    let tree = map.get("survey").filter(|tree| !tree.is_null());
    let Some(mut map) = tree.and_then(|tree| MapReader::new(tree, "`survey`", out)) else { return Vec::new() };
    let mut hooks = Vec::new();
    for kind in [HookKind::SurveyAsk, HookKind::SurveyDecide] {
        let name = map.required(kind.as_str(), "name a template in the recipe's folder", out);
        let command = name.and_then(|name| texts.scalar(&name, out));
        hooks
            .extend(command.map(|command| (kind, HookSpec { on: None, each: false, command, timeout: CHECK_TIMEOUT })));
    }
    map.finish(out);
    hooks
}

pub(super) fn irreversible(map: &mut MapReader<'_>, out: &mut Findings) -> Option<String> {
    let field = map.field("irreversible").filter(|field| !field.tree.is_null())?;
    let reason = field.tree.as_str().filter(|text| !text.trim().is_empty() && scalar::bool(text).is_none());
    if reason.is_none() {
        field.wrong("a reason", "say why, as in `irreversible: it migrates the database`", out);
    }
    reason.map(str::to_owned)
}

/// Reports entries of `together` that are neither a variable nor a file of any role.
pub(super) fn check_references(recipe: &Recipe, out: &mut Findings) {
    let parts = || std::iter::once(&recipe.common).chain(recipe.roles.values());
    let paths = parts().flat_map(|part| &part.files).map(|file| &file.path.value);
    let paths = paths.filter(|path| !muster_doc::read::is_template(path));
    let known: Vec<&str> = parts().flat_map(|part| part.vars.keys()).chain(paths).map(String::as_str).collect();

    for part in parts() {
        let Some(Together::For(names)) = &part.changes.together else { continue };
        for name in names.iter().filter(|name| !known.contains(&name.value.as_str())) {
            let message = format!("`together` names `{}`, which is no variable or file of the recipe", name.value);
            let hint = suggest::hint(&name.value, &known, "name");
            out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(name.span, "unknown"));
        }
    }
}

fn check(map: &mut MapReader<'_>, texts: &mut Texts<'_>, out: &mut Findings) -> Option<CheckSpec> {
    let mut map = MapReader::new(map.get("check").filter(|tree| !tree.is_null())?, "`check`", out)?;
    let source = map.get("source").and_then(|tree| Some(Spanned { value: tree.as_str()?.to_owned(), span: tree.span }));
    if source.is_none() {
        map.missing("source", "name a shell script in the recipe's folder", out);
    }
    let timeout = map.optional("timeout", out).unwrap_or(CHECK_TIMEOUT);
    map.finish(out);

    let script = texts.scalar(&source?, out)?.as_str()?.to_owned();
    Some(CheckSpec { script, timeout })
}

fn together(map: &mut MapReader<'_>, out: &mut Findings) -> Option<Together> {
    let field = map.field("together").filter(|field| !field.tree.is_null())?;
    if let Some(is_set) = field.tree.as_str().and_then(scalar::bool) {
        return Some(if is_set { Together::Always } else { Together::For(Vec::new()) });
    }

    // A template is taken for a name here, so that it is reported as an unknown one.
    let items = field.tree.as_seq().unwrap_or(std::slice::from_ref(field.tree));
    let names = items.iter().map(|item| Some(Spanned { value: item.as_str()?.to_owned(), span: item.span }));
    let names: Option<Vec<_>> = names.collect();
    if names.is_none() {
        field.wrong("a list of names", "write `true`, or variables and paths, as in `[port, /etc/app/key]`", out);
    }
    names.map(Together::For)
}
