//! Gives a cluster the values that it runs with in place of the present defaults, until its file names others.
//!
//! See `docs/decisions/0130-kept-defaults.md`.

use std::collections::BTreeMap;

use muster_backup::KEPT_DEFAULTS_FILE;
use muster_cloudinit::Document;
use muster_doc::{Diagnostic, SourceMap, Span, Tree, emit};
use muster_recipe::Function;
use muster_spec::{ClusterSpec, GroupSpec};

use super::from_recipe::list::vars_of;
use crate::files::FilesOrigin;
use crate::load::Loader;
use crate::sections::vpn::VpnSection;

/// Values as YAML. A variable has the key `RECIPE/NAME`, or `RECIPE/ROLE/NAME` if a role declares it.
pub type KeptDefaults = BTreeMap<String, String>;

/// The key for `fixed_address` of `vpn`, whose kept value is `false`.
pub const FIXED_ADDRESS: &str = "vpn.fixed_address";

/// The key for `follow_links` of all trees, whose kept value is `true`.
pub(crate) const FOLLOW_LINKS: &str = "files.follow_links";

/// The key with the value `false` in a version whose nodes have no port filter. The next file does not keep it, so its plan asks.
pub(crate) const PORT_FILTER: &str = "port_filter";

/// The key with the value `false` in a version whose `baseline` has left the internal ports of recipes open.
pub(crate) const CLOSE_INTERNAL_PORTS: &str = "baseline/close_internal_ports";

/// The key with the value `false` in a version whose templates have had other results than those of Ansible.
pub(crate) const ANSIBLE_RESULTS: &str = "ansible_results";

/// The unsafe values that only a stored version keeps, so that a repair shuts nobody out. Neither the next file of the cluster nor
/// the nodes get these keys.
pub(crate) const UNTIL_NEXT_FILE: [(&str, &str); 5] = [
    (ANSIBLE_RESULTS, "false"),
    (PORT_FILTER, "false"),
    (CLOSE_INTERNAL_PORTS, "false"),
    ("cqueue/master/needs_token", "false"),
    ("cqueue/worker/task_user", "root"),
];

/// The kept values, ready to be merged with the variables of a file.
#[derive(Default)]
pub(crate) struct KeptValues(BTreeMap<String, Tree>);

/// The kept values that the nodes of a group have.
#[derive(Debug, Default)]
pub(crate) struct KeptInGroup {
    /// Those for which the file names no value.
    unnamed: KeptDefaults,
    /// Those that the file repeats. They stay, so that deleting such a line changes nothing.
    repeated: KeptDefaults,
}

/// One role of a recipe, as a group uses it.
#[derive(Clone, Copy)]
pub(crate) struct UsedRole<'a> {
    pub(crate) function: &'a Function<'a>,
    pub(crate) role: Option<&'a str>,
    /// The variables in the file, one entry for each kind of node.
    pub(crate) vars: &'a [Tree],
}

impl KeptValues {
    pub(crate) fn parse(kept: &KeptDefaults, sources: &mut SourceMap, out: &mut Vec<Diagnostic>) -> Self {
        let mut values = BTreeMap::new();
        for (key, text) in kept {
            let (tree, mut found) = muster_doc::parse(sources, &format!("the kept default of {key}"), text);
            out.append(&mut found);
            values.extend(tree.map(|tree| (key.clone(), tree)));
        }
        Self(values)
    }

    /// The defaults of a role, with the kept values in their place. Notes those that a node of the group gets.
    pub(crate) fn defaults_of(&self, used: UsedRole<'_>, span: Span, kept: &mut KeptInGroup) -> Tree {
        let mut defaults = Vec::new();
        for (name, var) in used.function.vars() {
            let value = self.0.get(&used.key(name));
            if let Some(value) = value {
                kept.add(used, name, value);
            }
            defaults.extend(value.or(var.default.as_ref()).map(|value| (name, value.clone())));
        }
        Tree::map(defaults, span)
    }
}

impl KeptInGroup {
    /// Does nothing if the file names another value for all nodes.
    pub(crate) fn add(&mut self, used: UsedRole<'_>, name: &str, value: &Tree) {
        for vars in used.vars {
            let vars = vars_of(&used.function.recipe.name, vars);
            let list = match vars.get(name) {
                None => &mut self.unnamed,
                // A mapping of the file is merged with its default.
                Some(named) if named.as_map().is_some() && value.as_map().is_some() => &mut self.unnamed,
                Some(named) if named.same(value) => &mut self.repeated,
                Some(_) => continue,
            };
            list.insert(used.key(name), emit(value).trim_end().to_owned());
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (String, String)> {
        self.unnamed.iter().chain(&self.repeated).map(|(key, value)| (key.clone(), value.clone()))
    }

    /// The part of a document that stores the values on a node, from where `adopt` and backups of data take them.
    pub(crate) fn document_part(&self, span: Span) -> Option<Tree> {
        let mut lasting = self.unnamed.clone();
        end_with_version(&mut lasting);
        if lasting.is_empty() {
            return None;
        }
        let content = serde_json::to_string_pretty(&lasting).expect("all keys are strings") + "\n";
        let keys = [("path", KEPT_DEFAULTS_FILE), ("content", content.as_str()), ("permissions", "0600")];
        let file = Tree::map(keys.map(|(key, value)| (key, Tree::text(value, span))), span);
        Some(Tree::map([("write_files", Tree::seq(vec![file], span))], span))
    }
}

impl UsedRole<'_> {
    pub(crate) fn key(&self, name: &str) -> String {
        let recipe = self.function.recipe;
        let declares = |role: &&str| recipe.roles.get(*role).is_some_and(|role| role.vars.contains_key(name));
        match self.role.filter(declares) {
            Some(role) => format!("{}/{role}/{name}", recipe.name),
            None => format!("{}/{name}", recipe.name),
        }
    }
}

/// The variables that the file gives a group: one entry for each host, or one for all nodes.
pub(crate) fn vars_of_group(spec: &ClusterSpec, group: &GroupSpec) -> Vec<Tree> {
    let shared = spec.vars.merged(&group.vars);
    let of_hosts: Vec<Tree> = group.hosts().map(|host| shared.merged(&host.vars)).collect();
    if of_hosts.is_empty() { vec![shared] } else { of_hosts }
}

/// Whether the file has hubs, and does not ask for fixed addresses.
pub(crate) fn may_lack_fixed_address(spec: &ClusterSpec) -> bool {
    spec.section::<VpnSection>().0.is_some_and(|(settings, _)| settings.fixed_address != Some(true))
}

/// Those of the kept values that a file has not ended.
pub(crate) fn remaining<'a>(
    kept: &KeptDefaults,
    (spec, loader): (&ClusterSpec, &Loader<'_>),
    groups: impl Iterator<Item = &'a KeptInGroup>,
) -> KeptDefaults {
    let mut remaining: KeptDefaults = groups.flat_map(KeptInGroup::all).collect();
    if let Some(value) = kept.get(FIXED_ADDRESS).filter(|_| may_lack_fixed_address(spec)) {
        remaining.insert(FIXED_ADDRESS.to_owned(), value.clone());
    }
    // A stored version may have the copies, while the user's folder has links.
    if loader.has_followed_links.get() || loader.folders.files().origin() == FilesOrigin::Stored {
        remaining.extend(kept.get(FOLLOW_LINKS).map(|value| (FOLLOW_LINKS.to_owned(), value.clone())));
    }
    for key in [ANSIBLE_RESULTS, PORT_FILTER, CLOSE_INTERNAL_PORTS] {
        remaining.extend(kept.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    remaining
}

pub(crate) fn end_with_version(values: &mut KeptDefaults) {
    for (key, _) in UNTIL_NEXT_FILE {
        values.remove(key);
    }
}

/// The values that a node's document has stored.
pub fn kept_in_document(document: &Document) -> KeptDefaults {
    let file = document.file(KEPT_DEFAULTS_FILE);
    file.and_then(|file| serde_json::from_slice(&file.content).ok()).unwrap_or_default()
}

/// For messages, as in "`slurm/homes: local` and `slurm/production: false`".
pub fn describe_kept(kept: &KeptDefaults) -> String {
    let on_one_line = |value: &str| value.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut entries: Vec<String> = kept.iter().map(|(key, value)| format!("`{key}: {}`", on_one_line(value))).collect();
    let last = entries.pop().unwrap_or_default();
    if entries.is_empty() { last } else { format!("{} and {last}", entries.join(", ")) }
}
