//! Renders the places of a node's lasting data, and finds the units that use it.

use muster_api::Origins;
use muster_api::data::LastingData;
use muster_cloudinit::{Item, StepKind, UnitState, defined_unit, full_unit_name, plain_path};
use muster_doc::read::{Findings, MapReader};
use muster_doc::template::Value;
use muster_doc::{Diagnostic, Spanned, Tree, codes};
use muster_types::DataKind;

use super::origins::recipe_of;
use super::steps::step_of;
use crate::context::Scope;
use crate::group::{Group, Part};
use crate::{Compiled, DeclaredData};

/// The units of a node, each after the name of its recipe or `DeclaredData::GROUP`.
#[derive(Default)]
pub(super) struct Units(Vec<(String, String)>);

impl Units {
    /// Those of `starts`.
    pub(super) fn started(origins: &Origins) -> Self {
        let recipe = |unit: &String| origins.recipes.get(&Item::Unit(unit.clone()).to_string()).cloned();
        Self(origins.units.iter().filter_map(|unit| Some((recipe(unit)?, unit.clone()))).collect())
    }

    /// Adds the units that a rendered part runs or defines.
    pub(super) fn add_part(&mut self, group: &Group, part: &Part, tree: &Tree) {
        if group.data.is_empty() {
            return;
        }
        let author = recipe_of(group, part).map_or(DeclaredData::GROUP, String::as_str);
        let files = tree.get("write_files").and_then(Tree::as_seq).unwrap_or_default();
        let defined = files.iter().filter_map(|file| defined_unit(file.get("path")?.as_str()?));
        self.0.extend(defined.map(|unit| (author.to_owned(), unit.to_owned())));
        if let Some(StepKind::Unit(unit)) = step_of(tree).map(|step| step.kind)
            && unit.state == UnitState::Running
        {
            self.0.push((author.to_owned(), unit.name));
        }
    }
}

impl Compiled {
    /// `scope`: gives the values for the recipe at a position.
    pub(super) fn lasting_data(
        &self,
        group: &Group,
        index: u32,
        scope: impl Fn(usize) -> Scope,
        units: &Units,
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Vec<LastingData> {
        let mut out = Findings::default();
        let mut all = Vec::new();
        for (recipe, entry) in &group.data {
            let scope = Value::from_object(scope(*recipe).without_secrets());
            match self.templates.render(entry, &scope, &self.sources) {
                Ok(tree) => all.extend(read(&tree, units, &mut out)),
                Err(mut found) => diagnostics.append(&mut found),
            }
        }
        diagnostics.append(&mut out.diagnostics);

        // Replicas are emptied to get a new copy, and a machine that boots from the network may have its root in memory.
        for data in all.iter_mut().filter(|_| group.definition(index).is_none()) {
            data.needs_folder = group.for_owner.data.iter().any(|it| it.key == data.key && it.kind == DataKind::Unique);
        }
        all
    }
}

fn read(tree: &Tree, units: &Units, out: &mut Findings) -> Option<LastingData> {
    let mut map = MapReader::new(tree, "the data", out)?;
    let key: String = map.optional("key", out)?;
    let (author, _) = key.split_once('/')?;
    let mut data = LastingData::default();

    // A template switches a path off by rendering to nothing.
    let paths = map.field("paths").map(|field| field.items(true, out)).unwrap_or_default();
    for path in paths.iter().filter(|path| !path.tree.is_null()) {
        match path.tree.as_str() {
            Some(text) if text.starts_with('/') => drop(data.paths.insert(plain_path(text))),
            Some("") => {}
            _ if author == DeclaredData::GROUP => {
                path.wrong("an absolute path", "write a folder such as /srv/uploads", out);
            }
            _ => {}
        }
    }

    let mut names = |key| map.field(key).map(|field| field.list::<Spanned<String>>(true, out));
    data.services = names("services").map(|names| names.into_iter().map(|name| name.value).collect());
    if let Some(named) = names("units") {
        for name in named {
            let is_name = name.value.chars().all(|letter| letter.is_ascii_alphanumeric() || ":._-@".contains(letter));
            if let Some(service) = service_of(&name.value).filter(|_| is_name) {
                data.units.insert(service);
            } else {
                let message = format!("`{}` cannot wait for data", name.value);
                let hint = "write the name of one service of systemd, such as `mariadb`";
                out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(name.span, "not a service"));
            }
        }
    } else {
        data.units = units.0.iter().filter(|(of, _)| of == author).filter_map(|(_, unit)| service_of(unit)).collect();
    }
    Some(LastingData { key, ..data })
}

/// A timer, socket or path stands for the service of its name.
fn service_of(unit: &str) -> Option<String> {
    let unit = full_unit_name(unit);
    let (name, kind) = unit.rsplit_once('.').filter(|(name, _)| !name.is_empty())?;
    matches!(kind, "service" | "timer" | "socket" | "path").then(|| format!("{name}.service"))
}
