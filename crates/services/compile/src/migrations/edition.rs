//! Finds the defaults that versions up to 0.5 gave to a file without `edition: 2027`, where they are unsafe to change.

use std::collections::BTreeSet;

use std::sync::Arc;

use muster_cloudinit::Document;
use muster_doc::{SourceMap, Spanned, Tree};
use muster_spec::{ClusterSpec, Context};

use super::stored_file;
use crate::Source;
use crate::assemble::SECTIONS;
use crate::files::Files;
use crate::kept_defaults::{
    ANSIBLE_RESULTS, CLOSE_INTERNAL_PORTS, FIXED_ADDRESS, FOLLOW_LINKS, KeptDefaults, KeptInGroup, PORT_FILTER,
    UNTIL_NEXT_FILE, UsedRole, end_with_version, may_lack_fixed_address, vars_of_group,
};
use crate::load::{Loader, with_inventories};

const HOMES: &str = "slurm/homes";
const PRODUCTION: &str = "slurm/production";
const ACL: &str = "gluster/acl";

const BUILT_IN: [(&str, &str); 4] =
    [(HOMES, "local"), (PRODUCTION, "false"), ("slurm/node_names", "cluster"), (ACL, "false")];

/// The former defaults of the settings for which a file names no other value.
#[derive(Debug, Clone, Default)]
pub struct FormerDefaults {
    has_edition: bool,
    /// Those versions have followed all links in a tree, with or without the edition.
    has_trees: bool,
    values: KeptDefaults,
    /// The built-in recipes that the file uses. `None` if they are not known.
    recipes: Option<BTreeSet<String>>,
}

impl FormerDefaults {
    /// The file need not be valid today. If its groups cannot be read, it counts as using all built-in recipes.
    pub fn read(source: &Source, files: &Arc<dyn Files>, profiles: &[String]) -> Self {
        let mut sources = SourceMap::default();
        let Some((tree, folders)) = stored_file::read(source, files, profiles, &mut sources) else {
            return Self::all(false);
        };
        let (tree, _) = with_inventories(tree, &folders, super::template_results::add_former);
        let (spec, _) = muster_spec::read_with(&tree, &Context { providers: &[] }, SECTIONS);
        let Some(spec) = spec else { return Self::all(has_edition(&tree)) };

        let mut loader = Loader::new(&folders);
        for reference in spec.groups.iter().flat_map(|group| &group.recipes) {
            let name = Spanned { value: reference.value.name.clone(), span: reference.span };
            loader.load_recipe(&name, &mut sources, &mut Vec::new());
        }
        Self::of(&tree, &spec, &loader)
    }

    /// `loader` has loaded the recipes of the file.
    pub(crate) fn of(tree: &Tree, spec: &ClusterSpec, loader: &Loader<'_>) -> Self {
        let mut kept = KeptInGroup::default();
        for group in &spec.groups {
            let vars = vars_of_group(spec, group);
            for reference in group.recipes.iter().map(|reference| &reference.value) {
                let role = reference.role.as_deref();
                let recipe = loader.loaded().find(|recipe| recipe.name == reference.name);
                let Some(function) = recipe.and_then(|recipe| recipe.function(role).ok()) else { continue };

                let used = UsedRole { function: &function, role, vars: &vars };
                let is_built_in = loader.is_built_in(&reference.name);
                for (name, var) in function.vars() {
                    let listed = BUILT_IN.iter().find(|(key, _)| is_built_in && *key == used.key(name));
                    let listed = listed.map(|(_, value)| Tree::plain(*value, var.span));
                    if let Some(value) = listed.as_ref().or(var.replaced_default.as_ref()) {
                        kept.add(used, name, value);
                    }
                }
            }
        }

        let mut values: KeptDefaults = kept.all().collect();
        if may_lack_fixed_address(spec) {
            values.insert(FIXED_ADDRESS.to_owned(), "false".to_owned());
        }
        let recipes = loader.loaded().map(|recipe| recipe.name.clone()).filter(|name| loader.is_built_in(name));
        let has_trees = has_trees(tree, loader);
        Self { has_edition: has_edition(tree), has_trees, values, recipes: Some(recipes.collect()) }
    }

    fn all(has_edition: bool) -> Self {
        let entries = BUILT_IN.into_iter().chain([(FIXED_ADDRESS, "false")]);
        let values = entries.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Self { has_edition, has_trees: true, values, recipes: None }
    }

    /// The values of a cluster to which such a version has applied this very file.
    pub fn of_applied_file(self) -> KeptDefaults {
        if self.has_edition { KeptDefaults::new() } else { self.values }
    }

    /// The same for the stored version of that file. Repairs use it, and must not end any access that no plan has named.
    pub fn of_stored_version(self) -> KeptDefaults {
        let uses = |key: &str| {
            let recipe = key.split('/').next().unwrap_or(key);
            self.recipes.as_ref().is_none_or(|recipes| recipes.contains(recipe))
        };
        let was_default = |key: &str| match key {
            PORT_FILTER | ANSIBLE_RESULTS => true,
            CLOSE_INTERNAL_PORTS => !self.has_edition && uses(key),
            _ => uses(key),
        };
        let unsafe_values = UNTIL_NEXT_FILE.into_iter().filter(|(key, _)| was_default(key));
        let mut values: KeptDefaults = unsafe_values.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        values.extend(self.has_trees.then(followed_links));
        values.extend(self.of_applied_file());
        values
    }

    /// Removes the values that only a stored version has, and that the next file of a cluster does not get.
    pub fn end_with_version(values: &mut KeptDefaults) {
        end_with_version(values);
    }

    /// The values of nodes with these documents. The file may have got or lost the edition since they were applied.
    pub fn of_documents(&self, documents: &[&Document]) -> KeptDefaults {
        let files = |path: &'static str| {
            let found = documents.iter().filter_map(move |document| document.file(path));
            found.map(|file| String::from_utf8_lossy(&file.content))
        };
        let has_slurm = files("/usr/local/sbin/slurm-check").next().is_some();
        let has_line = |path, start: &str| files(path).any(|text| text.lines().any(|line| line.starts_with(start)));
        let lacks_edition = documents.iter().any(|document| !names_prune(document));

        // A file without the edition could set `prune` too, so the files of the recipes are the better evidence.
        let is_in_use = |key: &str| match key {
            HOMES => has_slurm && !has_line("/etc/slurm/shares", "/home "),
            PRODUCTION => has_slurm && !has_line("/etc/slurm/settings", "production=yes"),
            ACL => files("/etc/systemd/system/gluster-mount.service").any(|unit| !unit.contains("--acl")),
            _ => lacks_edition,
        };
        let mut values = self.values.clone();
        values.retain(|key, _| is_in_use(key));

        let copies = || documents.iter().flat_map(|document| document.copies());
        let has_single_files = !documents.is_empty() && copies().next().is_none();
        if self.has_trees && (has_single_files || copies().any(|copy| copy.follows_links)) {
            values.extend([followed_links()]);
        }
        values
    }

    /// The values of a cluster whose backups of data have these paths, and record no values.
    pub(crate) fn of_backups<'a>(&self, mut paths: impl Iterator<Item = &'a String>) -> KeptDefaults {
        let mut values = self.clone().of_applied_file();
        // With local homes, the restore would leave them out.
        if paths.any(|path| path == "/home") {
            values.remove(HOMES);
        }
        values
    }
}

fn followed_links() -> (String, String) {
    (FOLLOW_LINKS.to_owned(), "true".to_owned())
}

/// Whether a `source` in this part of the file is a folder.
fn has_trees(part: &Tree, loader: &Loader<'_>) -> bool {
    let is_folder = |source: &Tree| {
        let path = source.as_str().map(|path| loader.folders.of(source.span).join(path));
        path.is_some_and(|path| loader.folders.files().is_folder(&path))
    };
    let entries = part.as_map().unwrap_or_default();
    entries.iter().any(|(key, value)| key.text == "source" && is_folder(value) || has_trees(value, loader))
}

fn has_edition(tree: &Tree) -> bool {
    tree.get("edition").is_some_and(|edition| !edition.is_null())
}

fn names_prune(document: &Document) -> bool {
    document.prunes || document.tree().is_some_and(|tree| tree.get("muster").and_then(|own| own.get("prune")).is_some())
}
