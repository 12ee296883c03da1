//! Finds the recipe of each item in the configuration of a node, and the units that its recipes start.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::Origins;
use muster_cloudinit::{Item, items, migrations, read_document};
use muster_doc::read::{Findings, MapReader};
use muster_doc::template::Value;
use muster_doc::{Diagnostic, Node, Spanned, Tree, codes};

use super::open_ports;
use crate::Compiled;
use crate::context::{ClusterView, NodeValue, noting};
use crate::from_recipe::pieces::PieceSource;
use crate::group::{Group, Part};

impl Compiled {
    /// The origins of the group, with the units and ports that recipes declare for this node.
    pub(super) fn declared_origins(
        &self,
        node: &Arc<NodeValue>,
        group: &Group,
        view: &Arc<ClusterView>,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Origins {
        let mut origins = group.for_owner.origins.clone();
        let mut out = Findings::default();
        for part in group.declarations(group.index_of(&node.name)) {
            let Some(recipe) = recipe_of(group, part) else { continue };
            let scope = Value::from_object(self.scope(Arc::clone(node), group, part.recipe, view).without_secrets());
            let (rendered, asked) = noting(|| self.templates.render(&part.tree, &scope, &self.sources));
            // No node waits for the description of a port.
            if rendered.as_ref().map_or(true, |tree| tree.get("starts").is_some()) {
                asked.repeat();
            }
            let Ok(tree) = rendered.map_err(|mut found| diagnostics.append(&mut found)) else { continue };
            let Some(mut map) = MapReader::new(&tree, "the recipe", &mut out) else { continue };

            let names: Vec<Spanned<String>> = map.list("starts", true, &mut out);
            for unit in names.iter().filter_map(|name| unit(name, &mut out)) {
                origins.recipes.insert(Item::Unit(unit.clone()).to_string(), recipe.clone());
                origins.units.push(unit);
            }
            let entries: Vec<Tree> = map.list("without_login", false, &mut out);
            for port in entries.iter().flat_map(|entry| open_ports::entries(entry, &mut out)).filter_map(|it| it.port) {
                origins.recipes.insert(Item::Port(port).to_string(), recipe.clone());
            }
        }
        diagnostics.append(&mut out.diagnostics);
        origins
    }
}

/// Adds the items of one rendered part. An item that several recipes have counts for the last.
pub(super) fn add_part(origins: &mut Origins, group: &Group, part: &Part, tree: &Tree) {
    let Some(recipe) = recipe_of(group, part) else { return };
    let mut names: Vec<String> = values(tree.get("write_files"), "path").map(str::to_owned).collect();
    if let PieceSource::RecipeFile { needed_by_data: Some(is_needed) } = part.source {
        origins.needed_by_data.extend(names.iter().map(|path| (path.clone(), is_needed)));
    }
    if let Some(step) = super::steps::step_of(tree) {
        names.extend(migrations::setup_file(&step).map(|file| file.path));
        for effect in step.effects() {
            names.push(effect.item.to_string());
            names.extend(effect.item.path().map(str::to_owned));
        }
    } else {
        let reloads = values(tree.get("muster").and_then(|own| own.get("reload")), "name");
        names.extend(reloads.map(|name| Item::Reload(format!("reload[{name}]")).to_string()));
    }

    // Files are expensive to read, and reloads are valid only together with them.
    let entries = tree.as_map().unwrap_or_default().iter();
    let others: Vec<_> =
        entries.filter(|(key, _)| key.text != "write_files" && key.text != "muster").cloned().collect();
    if !others.is_empty()
        && let Ok(document) = read_document(&Tree { node: Node::Map(others), span: tree.span })
    {
        names.extend(items(&document.steps).iter().map(Item::to_string));
    }
    origins.recipes.extend(names.into_iter().map(|name| (name, recipe.clone())));
}

pub(super) fn recipe_of<'g>(group: &'g Group, part: &Part) -> Option<&'g String> {
    let origin = group.recipes[part.recipe].origin.as_ref()?;
    (part.source != PieceSource::Group).then_some(&origin.recipe)
}

/// The values of one key in a list of mappings.
fn values<'t>(list: Option<&'t Tree>, key: &'static str) -> impl Iterator<Item = &'t str> {
    list.and_then(Tree::as_seq).unwrap_or_default().iter().filter_map(move |entry| entry.get(key)?.as_str())
}

/// The full name of a unit. Patterns are refused, since `systemctl` would stop all units that match.
fn unit(name: &Spanned<String>, out: &mut Findings) -> Option<String> {
    let text = &name.value;
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    if !is_valid {
        let message = format!("`{text}` cannot be an entry of `starts`");
        let hint = "write the name of one unit, such as `mariadb` or `docker.socket`";
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(name.span, "not a unit"));
        return None;
    }
    let has_type = matches!(text.rsplit_once('.'), Some((_, "service" | "socket" | "timer" | "path")));
    Some(if has_type { text.clone() } else { format!("{text}.service") })
}

/// The beginning of each command as it is written, by the id of its step.
pub(super) fn commands(config: &Tree, sources: &muster_doc::SourceMap) -> BTreeMap<String, String> {
    let mut texts = BTreeMap::new();
    for section in ["bootcmd", "runcmd"] {
        for (position, item) in config.get(section).and_then(Tree::as_seq).unwrap_or_default().iter().enumerate() {
            let span = item.get("command").unwrap_or(item).span;
            let written = sources.text(span.source).get(span.start..span.end).unwrap_or_default();
            let words = written.trim_start_matches(['|', '>', '-']).split_whitespace().collect::<Vec<_>>().join(" ");
            // Viewers of the status may not be able to read the file.
            let shown = if written.to_lowercase().contains("pass") {
                words.split([' ', '=']).next().unwrap_or_default()
            } else {
                &words
            };
            texts.insert(format!("{section}[{position}]"), format!("{shown:.60}"));
        }
    }
    texts
}
