//! Renders the keys of `data` that say how it is backed up.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::data::LastingData;
use muster_backup::Definition;
use muster_cloudinit::plain_path;
use muster_doc::read::{Findings, MapReader};
use muster_doc::template::Value;
use muster_doc::{Diagnostic, Spanned, Tree, codes, suggest};
use muster_types::{DataKind, NodeName};

use crate::context::{ClusterView, Origin, Scope, noting};
use crate::group::Group;
use crate::render::data::Units;
use crate::{Compiled, Coverage};

#[derive(Default)]
pub(crate) struct Definitions {
    pub(crate) covered: Vec<Definition>,
    /// The reasons, by key.
    uncovered: BTreeMap<String, String>,
}

/// One rendered entry.
struct Entry {
    definition: Definition,
    /// The full names.
    secrets: Vec<String>,
    no_backup: Option<String>,
    /// Whether it names paths or commands, which may be switched off for this node.
    has_method: bool,
}

impl Compiled {
    /// Hosts have variables of their own, so a group has the data of all its hosts.
    pub(crate) fn record_coverage(&mut self, view: &Arc<ClusterView>) -> Vec<Diagnostic> {
        let (has_backups, mut out) = (self.backup_target().is_some(), Vec::new());
        let mut all = Vec::new();
        for (name, group) in &self.groups {
            let mut coverage = group.for_owner.backups.clone();
            let owners = group.for_owner.volumes.iter().map(|volume| volume.node.as_str());
            let nodes = view.nodes_of(name.as_str()).iter().take(group.distinct() as usize);
            for node in nodes.chain(owners.filter_map(|owner| view.node(owner))).filter(|_| group.has_lasting_data()) {
                let scope = |recipe| self.scope(Arc::clone(node), group, recipe, view);
                let (found, _) = noting(|| {
                    let lasting =
                        self.lasting_data(group, group.index_of(&node.name), scope, &Units::default(), &mut out);
                    self.backup_definitions(group, &node.name, scope, &lasting, &mut out)
                });
                coverage.uncovered.extend(found.uncovered);
                for data in found.covered {
                    if has_backups {
                        coverage.secrets.extend(data.secrets.into_keys());
                        coverage.covered.insert(data.key, data.is_replicated && (data.load.is_some() || data.is_live));
                    } else {
                        coverage.uncovered.insert(data.key, String::new());
                    }
                }
            }
            all.push(coverage);
        }
        for (group, coverage) in self.groups.values_mut().zip(all) {
            Arc::make_mut(&mut group.for_owner).backups = coverage;
        }
        out
    }

    /// `scope`: gives the values for the recipe at a position.
    pub(crate) fn backup_definitions(
        &self,
        group: &Group,
        node: &NodeName,
        scope: impl Fn(usize) -> Scope,
        lasting: &[LastingData],
        diagnostics: &mut Vec<Diagnostic>,
    ) -> Definitions {
        let (mut all, mut out) = (Definitions::default(), Findings::default());
        let target = self.backup_target();
        for (recipe, entry) in &group.backups {
            let scope = Value::from_object(scope(*recipe).without_secrets());
            let rendered = self.templates.render(entry, &scope, &self.sources);
            let Ok(tree) = rendered.map_err(|mut found| diagnostics.append(&mut found)) else { continue };
            let origin = group.recipes[*recipe].origin.as_ref();
            let Some(entry) = read(&tree, lasting, origin, &mut out) else { continue };

            let mut data = entry.definition;
            data.is_replicated =
                group.for_owner.data.iter().any(|it| it.key == data.key && it.kind == DataKind::Replicated);
            data.secrets = target.iter().flat_map(|target| target.secrets(entry.secrets.clone())).collect();
            let unknown = (!entry.has_method).then(|| "its recipe names no paths to copy".to_owned());
            if let Some(reason) = entry.no_backup.or(unknown) {
                all.uncovered.insert(data.key, reason);
            } else if data.save.is_some() || !data.copy.is_empty() {
                all.covered.push(data);
            }
        }
        diagnostics.append(&mut out.diagnostics);

        let volumes = group.for_owner.volumes.iter().filter(|volume| volume.node == *node);
        all.covered.extend(volumes.map(|volume| Definition {
            key: format!("{}{}", Coverage::VOLUME, volume.name),
            is_volume: true,
            copy: [volume.mount.clone()].into(),
            keeps_numbers: !volume.export.is_empty(),
            ..Definition::default()
        }));
        all
    }
}

impl Group {
    fn has_lasting_data(&self) -> bool {
        !self.backups.is_empty() || !self.for_owner.volumes.is_empty()
    }
}

/// A template switches a value off by rendering to nothing.
fn read(tree: &Tree, lasting: &[LastingData], origin: Option<&Origin>, out: &mut Findings) -> Option<Entry> {
    let mut map = MapReader::new(tree, "the data", out)?;
    let key: String = map.optional("key", out)?;
    let observed = lasting.iter().find(|data| data.key == key);

    let [save, load, verify, identity, no_backup] = ["save", "load", "verify", "identity", "no_backup"]
        .map(|key| map.optional::<String>(key, out).filter(|text| !text.trim().is_empty()));
    let mut texts = |key| {
        let items = map.field(key)?.items(true, out).into_iter().filter(|item| item.tree.as_str() != Some(""));
        let text = |item: muster_doc::read::Field<'_>| {
            Some(Spanned { value: item.tree.as_str()?.to_owned(), span: item.tree.span })
        };
        Some(items.filter_map(text).collect::<Vec<_>>())
    };
    let (copy, exclude, secrets) =
        (texts("copy"), texts("exclude").unwrap_or_default(), texts("secrets").unwrap_or_default());
    for path in copy.iter().flatten().filter(|path| !path.value.starts_with('/') || plain_path(&path.value) == "/") {
        let message = format!("`{}` is not an absolute path below `/`", path.value);
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, "name a file or folder").at(path.span, "this path"));
    }
    let known: Vec<&str> = origin.iter().flat_map(|origin| &origin.secrets).map(String::as_str).collect();
    for name in secrets.iter().filter(|name| !known.contains(&name.value.as_str())) {
        let (message, hint) =
            (format!("the recipe has no secret `{}`", name.value), suggest::hint(&name.value, &known, "secret"));
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(name.span, "unknown"));
    }

    let has_method = observed.is_some() || copy.is_some() || save.is_some();
    let observed = observed.cloned().unwrap_or_default();
    let copy = match copy {
        Some(paths) => paths.iter().map(|path| plain_path(&path.value)).collect(),
        None if save.is_none() => observed.paths.clone(),
        None => [].into(),
    };
    let owners = map.field("owners").and_then(|field| field.choice(&[("names", false), ("numbers", true)], out));
    let recipe = origin.map(|origin| origin.recipe.as_str()).unwrap_or_default();
    let definition = Definition {
        key,
        observed: observed.paths,
        copy,
        exclude: exclude.into_iter().map(|pattern| pattern.value).collect(),
        save,
        load,
        verify,
        identity,
        units: observed.units,
        is_live: map.optional("live", out).unwrap_or_default(),
        keeps_numbers: owners.unwrap_or_default(),
        may_shrink: map.optional("may_shrink", out).unwrap_or_default(),
        ..Definition::default()
    };
    let secrets = secrets.iter().map(|name| format!("{recipe}/{}", name.value)).collect();
    Some(Entry { definition, secrets, no_backup, has_method })
}
