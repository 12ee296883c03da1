//! Prepares a group: its placement, and the parts of its cloud-config with parsed templates.

pub(crate) mod placement;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_api::RecipeRules;
use muster_doc::read::Findings;
use muster_doc::template::{Prepared, Templates, Value, is_template, to_plain_value, to_value};
use muster_doc::{Diagnostic, Key, Node, SourceMap, Spanned, Tree, codes};
use muster_plan::OpenPort;
use muster_provider::HostFolder;
use muster_recipe::{CopySource, HookKind, HookSpec, is_named_condition};
use muster_spec::{CloudInit, ClusterSpec, GroupSpec, HostSpec};
use muster_types::NodeName;

use super::RecipeSettings;
use super::context::{Listening, Origin};
use super::from_recipe::conditions::{self, Decisions, Verdict};
use super::from_recipe::list::RoleNeed;
use super::from_recipe::named_values::{Conditions, Entries};
use super::from_recipe::pieces::{self, Inner, Piece, PieceSource, Shape};
use super::from_recipe::{FromRecipes, OfRecipe, RecipeInputs, from_recipes};
use super::functions::NAMES;
use super::handlers::handlers;
use super::kept_defaults::{KeptInGroup, KeptValues, vars_of_group};
use super::load::Loader;
use super::load::neighbours::BesideFile;
use super::load::{HostValues, InventoryHosts};
use super::render::variables::{self, LateVariables};
use crate::group::placement::Placement;

/// A prepared group.
#[derive(Debug)]
pub(crate) struct Group {
    /// Placements of its nodes, which are used in rotation; at least one.
    pub(crate) choices: Vec<Placement>,
    pub(crate) provider: Value,
    pub(crate) ports: Arc<[u16]>,
    /// Those of them that are also meant for machines outside the cluster.
    pub(crate) public_ports: Vec<u16>,
    pub(crate) listening: Arc<Listening>,
    /// Its recipes; one without an origin if it has none. Empty if its configuration is rendered elsewhere.
    pub(crate) recipes: Vec<PreparedRecipe>,
    /// Cloud-configs in the order in which they are merged.
    parts: Vec<Part>,
    /// Packages of its nodes' configuration; known after the trial rendering.
    pub(crate) packages: BTreeSet<String>,
    shared_folders: Vec<(usize, PathBuf, Option<String>)>,
    pub(crate) host_folders: Vec<HostFolder>,
    /// In the order of its recipes.
    pub(crate) hooks: Vec<PreparedHook>,
    /// Those of its recipes and its own, each with a position in `recipes`.
    pub(crate) certificates: Vec<(usize, Prepared)>,
    /// The same for the observed places of data.
    pub(crate) data: Vec<(usize, Prepared)>,
    /// The same for how data is backed up.
    pub(crate) backups: Vec<(usize, Prepared)>,
    /// `starts` of its recipes, and their keys about the access to ports.
    declarations: Vec<Part>,
    /// Known after the trial rendering.
    pub(crate) open_ports: BTreeSet<OpenPort>,
    pub(crate) for_owner: Arc<RecipeSettings>,
    /// Whether its machines hold data, so that they are deleted only if the node is named.
    pub(crate) keep: bool,
    /// Roles of its recipes whose groups must be ready first.
    pub(crate) needs: Vec<RoleNeed>,
    /// The variables that its recipes declare, if nothing else uses variables.
    pub(crate) known_vars: Option<BTreeSet<String>>,
    pub(crate) kept_defaults: KeptInGroup,
    hosts: Vec<Tree>,
    /// One entry for each of `hosts`.
    pub(crate) host_values: Vec<HostValues>,
    /// The nodes of `hosts`, in the same order; `None` for spares.
    pub(crate) names: Vec<Option<NodeName>>,
    /// For each host that boots from the network, see `ListedMachine::definition`.
    pub(crate) definitions: Vec<String>,
    /// What they need from the group that serves their boot files.
    pub(crate) server_ports: Vec<(&'static str, u16)>,
}

/// The variables and the health checks of one recipe of a group.
#[derive(Debug)]
pub(crate) struct PreparedRecipe {
    pub(crate) origin: Option<Origin>,
    /// One entry for all nodes, or one for each host.
    vars: Vec<Value>,
    /// The same with normalised numbers, as used by templates before
    /// `docs/decisions/0032-templates.md`.
    plain_vars: Vec<Value>,
    late_vars: Vec<LateVariables>,
    /// Empty, or with as many entries as `vars`.
    rules: Vec<RecipeRules>,
    pub(crate) health: Option<Prepared>,
    /// The part of `health` with database logins, whose templates may use secrets.
    pub(crate) logins: Option<Prepared>,
    pub(crate) named_values: Entries,
    conditions: Decisions,
}

/// A cloud-config with the variable that it depends on.
#[derive(Debug)]
pub(crate) struct Part {
    /// A position in `Group::recipes`.
    pub(crate) recipe: usize,
    pub(crate) source: PieceSource,
    when: Option<String>,
    /// The conditions that the rendering for a node decides, also for each item.
    pub(crate) conditions: Vec<Prepared>,
    pub(crate) inner: Inner<Part>,
    /// What it is repeated for.
    pub(crate) each: Option<Prepared>,
    pub(crate) shape: Shape,
    /// Its key in `files`.
    pub(crate) path: Option<String>,
    pub(crate) tree: Prepared,
    /// See `Piece::copy`.
    pub(crate) copy: Option<CopySource>,
}

#[derive(Debug)]
pub(crate) struct PreparedHook {
    /// A position in `Group::recipes`.
    pub(crate) recipe: usize,
    pub(crate) kind: HookKind,
    /// The role whose nodes run it.
    pub(crate) on: Option<String>,
    pub(crate) each: bool,
    pub(crate) command: Prepared,
    pub(crate) timeout: Duration,
}

impl Group {
    /// A group whose configuration is rendered elsewhere, because its templates are not ours.
    pub(crate) fn foreign(choices: Vec<Placement>) -> Self {
        assert!(!choices.is_empty(), "a group has a placement");
        Self {
            provider: Value::from(choices[0].provider.as_str()),
            choices,
            ports: Arc::new([]),
            public_ports: Vec::new(),
            listening: Arc::default(),
            recipes: Vec::new(),
            parts: Vec::new(),
            packages: BTreeSet::new(),
            shared_folders: Vec::new(),
            host_folders: Vec::new(),
            hooks: Vec::new(),
            certificates: Vec::new(),
            data: Vec::new(),
            backups: Vec::new(),
            declarations: Vec::new(),
            open_ports: BTreeSet::new(),
            for_owner: Arc::default(),
            keep: false,
            needs: Vec::new(),
            known_vars: None,
            kept_defaults: KeptInGroup::default(),
            hosts: Vec::new(),
            host_values: Vec::new(),
            names: Vec::new(),
            definitions: Vec::new(),
            server_ports: Vec::new(),
        }
    }

    /// The placement of a node.
    pub(crate) fn choice(&self, index: u32) -> &Placement {
        &self.choices[index.saturating_sub(1) as usize % self.choices.len()]
    }

    /// Whether its nodes are listed machines.
    pub(crate) fn has_hosts(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Keeps the names and variables of its hosts, but tells the provider nothing of them.
    pub(crate) fn forget_host_settings(&mut self) {
        for host in &mut self.hosts {
            *host = Tree::map::<String>([], host.span);
        }
    }

    /// The `index` that the other methods take: the position of the node's host from 1, or else the node's number.
    pub(crate) fn index_of(&self, node: &NodeName) -> u32 {
        let listed = self.names.iter().zip(1..).find(|(name, _)| name.as_ref() == Some(node));
        listed.map(|(_, index)| index).or_else(|| node.index()).unwrap_or(1)
    }

    /// Whether a node may get a part with this condition.
    fn holds(&self, recipe: usize, when: Option<&String>, index: u32) -> bool {
        when.is_none_or(|name| self.recipes[recipe].conditions.may_hold(position(index), name))
    }

    pub(crate) fn parts(&self, index: u32) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(move |part| self.holds(part.recipe, part.when.as_ref(), index))
    }

    pub(crate) fn has_conditions_for_nodes(&self) -> bool {
        self.parts.iter().any(|part| !part.conditions.is_empty() || !matches!(part.inner, Inner::None))
    }

    pub(crate) fn declarations(&self, index: u32) -> impl Iterator<Item = &Part> {
        self.declarations.iter().filter(move |part| self.holds(part.recipe, part.when.as_ref(), index))
    }

    /// Files and trees that a condition may switch off, or whose list may be empty.
    pub(crate) fn left_out(&self, index: u32) -> Vec<(&str, Option<&CopySource>)> {
        let is_optional = |part: &Part| part.each.is_some() || !part.conditions.is_empty();
        let parts =
            self.parts.iter().filter(|part| is_optional(part) || !self.holds(part.recipe, part.when.as_ref(), index));
        parts.filter_map(|part| Some((part.path.as_deref()?, part.copy.as_ref()))).collect()
    }

    pub(crate) fn shared_folders(&self, index: u32) -> BTreeSet<PathBuf> {
        let folders = self.shared_folders.iter().filter(|(recipe, _, when)| self.holds(*recipe, when.as_ref(), index));
        folders.map(|(_, path, _)| path.clone()).collect()
    }

    pub(crate) fn vars(&self, recipe: usize, index: u32) -> Value {
        of_node(&self.recipes[recipe].vars, position(index))
    }

    pub(crate) fn late_vars(&self, recipe: usize, index: u32) -> LateVariables {
        let all = &self.recipes[recipe].late_vars;
        all.get(position(index)).or(all.last()).cloned().unwrap_or_default()
    }

    /// The rules for changes that the roles of a node have, each with the name of its recipe.
    pub(crate) fn rules(&self, index: u32) -> impl Iterator<Item = (&String, &RecipeRules)> {
        self.recipes.iter().filter_map(move |PreparedRecipe { origin, rules, .. }| {
            Some((&origin.as_ref()?.recipe, rules.get(position(index)).or(rules.last())?))
        })
    }

    pub(crate) fn plain_vars(&self, recipe: usize, index: u32) -> Value {
        of_node(&self.recipes[recipe].plain_vars, position(index))
    }

    /// How many nodes have settings of their own.
    pub(crate) fn distinct(&self) -> u32 {
        u32::try_from(self.hosts.len()).unwrap_or(u32::MAX).max(1)
    }

    /// The settings of the existing machine that is this node, if it is one.
    pub(crate) fn host(&self, index: u32) -> Option<&Tree> {
        self.hosts.get(position(index))?.get("host")
    }

    /// The definition of the node's machine, if it boots from the network.
    pub(crate) fn definition(&self, index: u32) -> Option<&str> {
        self.definitions.get(position(index)).map(String::as_str)
    }

    /// The group's provider settings; for existing machines with their own settings under `host`.
    pub(crate) fn settings(&self, index: u32) -> Option<Tree> {
        let host = self.hosts.get(position(index));
        match (&self.choice(index).settings, host) {
            (Some(settings), Some(host)) => Some(settings.merged(host)),
            (settings, host) => settings.as_ref().or(host).cloned(),
        }
    }
}

fn position(index: u32) -> usize {
    index.saturating_sub(1) as usize
}

/// One value for all nodes, or one for each.
fn of_node(values: &[Value], position: usize) -> Value {
    values.get(position.min(values.len().saturating_sub(1))).cloned().unwrap_or_default()
}

/// Prepares groups; holds everything that this reads and writes.
pub(crate) struct GroupBuilder<'a, 'f> {
    pub(crate) spec: &'a ClusterSpec,
    pub(crate) kept_values: &'a KeptValues,
    pub(crate) volumes: &'a [muster_volume::Definition],
    pub(crate) inventories: &'a InventoryHosts,
    pub(crate) loader: &'a mut Loader<'f>,
    pub(crate) templates: &'a mut Templates,
    pub(crate) sources: &'a mut SourceMap,
    pub(crate) diagnostics: &'a mut Vec<Diagnostic>,
}

impl GroupBuilder<'_, '_> {
    pub(crate) fn group(&mut self, spec: &GroupSpec, choice: Placement) -> Group {
        let hosts: Vec<&HostSpec> = spec.hosts().collect();
        let vars = vars_of_group(self.spec, spec);
        let mut given = self.given(spec, &choice, &vars);
        let host_values: Vec<HostValues> = hosts.iter().map(|host| self.host_values(host)).collect();
        for ((host, values), vars) in hosts.iter().zip(&host_values).zip(&vars) {
            self.diagnostics.extend(variables::only_in_inventory(
                &given.declared_vars,
                vars,
                &values.inventory,
                host.span,
            ));
        }
        let own = self.own_pieces(spec, &mut given);
        let mut pieces = given.pieces;
        let of_volumes = self.volumes.iter().filter_map(|volume| muster_volume::cloud_config(volume, &spec.name));
        pieces.extend(of_volumes.map(Piece::from));
        given.for_owner.volumes = self.volumes.iter().filter(|volume| volume.group == spec.name).cloned().collect();
        pieces.extend(own);
        let on = [(&self.spec.on, "cluster"), (&spec.on, "group")];
        let on = on.into_iter().filter_map(|(on, place)| handlers(on.as_ref()?, place, self.diagnostics));
        pieces.extend(on.map(Piece::from));
        let cloud_init = choice.cloud_init.iter().filter_map(|cloud_init| self.cloud_init(cloud_init));
        pieces.extend(cloud_init);
        self.diagnostics.extend(same_host_name(spec, &pieces));
        // The group's own checks override those of its first recipe.
        let health = given.each[0].health.take().into_iter().chain(choice.health.iter().cloned());
        given.each[0].health = health.reduce(|base, over| base.merged(&over));
        if spec.worker.is_some() {
            given.hooks.extend(work::hooks(spec.span).map(|(kind, hook)| (0, kind, hook)));
        }
        given.certificates.extend(spec.certificates.clone().map(|tree| (0, tree)));
        let backup_port = muster_backup::BackupSection::port_of(self.spec, spec);
        given.ports.extend(backup_port);
        given.keep |= backup_port.is_some();
        let ports = [spec.ports.clone(), given.ports].concat();
        given.for_owner.lifts_protection = spec.keep == Some(false);
        given.for_owner.is_disposable = spec.is_disposable();
        given.for_owner.ports = ports.iter().copied().collect();
        let (parts, declarations) = (self.parts(pieces, &given.each), self.parts(given.declarations, &given.each));
        Group {
            parts,
            provider: Value::from(choice.provider.as_str()),
            ports: ports.into(),
            public_ports: [spec.ports.clone(), given.public_ports].concat(),
            listening: Arc::default(),
            recipes: given.each.into_iter().map(|recipe| self.recipe(recipe)).collect(),
            packages: BTreeSet::new(),
            shared_folders: given.shared_folders,
            host_folders: spec
                .mounts
                .iter()
                .filter_map(|mount| self.loader.host_folder(mount, self.diagnostics))
                .collect(),
            hooks: given.hooks.into_iter().filter_map(|(recipe, kind, hook)| self.hook(recipe, kind, hook)).collect(),
            certificates: self.prepare_each(given.certificates),
            data: self.prepare_each(given.data),
            backups: self.prepare_each(given.backups),
            declarations,
            open_ports: BTreeSet::new(),
            keep: spec.keep.unwrap_or(given.keep || !given.for_owner.volumes.is_empty()),
            for_owner: Arc::new(given.for_owner),
            needs: given.needs,
            known_vars: given.known_vars,
            kept_defaults: given.kept_defaults,
            names: spec.name_hosts(&BTreeMap::new()),
            host_values,
            hosts: hosts.into_iter().map(host_tree).collect(),
            definitions: Vec::new(),
            server_ports: Vec::new(),
            choices: vec![choice],
        }
    }

    fn host_values(&self, host: &HostSpec) -> HostValues {
        let listed = self.inventories.get(&(host.span, host.place())).cloned();
        listed.unwrap_or_else(|| HostValues { name: host.address.clone(), inventory: Value::UNDEFINED })
    }

    /// Reads the keys that it has in common with recipes, and decides their conditions.
    fn own_pieces(&mut self, spec: &GroupSpec, given: &mut FromRecipes) -> Vec<Piece> {
        let mut found = Findings { templates: true, ..Findings::default() };
        let roles = BesideFile::read_group(self.loader, self.sources, &spec.node_settings, &mut found);
        self.diagnostics.append(&mut found.diagnostics);
        given.add_data_of_group(&roles);
        let changed = roles.iter().flat_map(|role| &role.files).filter(|file| file.changed_by_commands);
        given.for_owner.changed_by_commands.extend(changed.map(|file| file.path.value.clone()));
        given.for_owner.uses_facts = ["facts.system", "facts.version", "facts.family", "/etc/cron"]
            .iter()
            .any(|name| self.sources.iter().any(|(_, text)| text.contains(name)));

        let OfRecipe { vars, late_vars, conditions: decisions, .. } = &mut given.each[0];
        for when in roles.iter().flat_map(muster_recipe::Role::conditions) {
            for (kind, (vars, late)) in vars.iter().zip(&*late_vars).enumerate() {
                let named = conditions::of_variable(when, vars, late.has(&when.value), self.diagnostics);
                if named.is_none() && is_named_condition(&when.value) {
                    let message = format!(
                        "`when` refers to `{}`, which is not a variable of all nodes of `{}`",
                        when.value, spec.name
                    );
                    let hint = "write the name of one variable, and give it a default under `vars` of the file";
                    self.diagnostics.push(
                        Diagnostic::error(codes::TEMPLATE_UNDEFINED, message, hint).at(when.span, "no such variable"),
                    );
                    break;
                }
                let verdict = named.unwrap_or_else(|| Verdict::ForNode(conditions::template(when)));
                decisions.add(kind, pieces::group_condition(&when.value), verdict);
            }
        }
        pieces::of_group(&roles, self.diagnostics)
    }

    fn parts(&mut self, pieces: Vec<Piece>, recipes: &[OfRecipe]) -> Vec<Part> {
        pieces.into_iter().filter_map(|piece| self.part(piece, recipes)).collect()
    }

    fn part(&mut self, piece: Piece, recipes: &[OfRecipe]) -> Option<Part> {
        let Piece { when, condition, inner, each, shape, path, tree, copy, is_foreign, recipe, source } = piece;
        let tree = if is_foreign {
            self.templates.prepare_ours(&tree, &NAMES, self.sources, self.diagnostics)?
        } else {
            self.prepare(&tree)?
        };
        let each = match &each {
            Some(list) => Some(self.prepare(list)?),
            None => None,
        };
        let undecided = when.as_ref().and_then(|when| recipes[recipe].conditions.for_nodes(when));
        let conditions = undecided.into_iter().chain(&condition).map(|it| self.prepare(it)).collect::<Option<_>>()?;

        let mut inner_parts = |pieces: Vec<Piece>| {
            self.parts(pieces.into_iter().map(|piece| Piece { recipe, source, ..piece }).collect(), recipes)
        };
        let inner = match inner {
            Inner::None => Inner::None,
            Inner::Entries(entries) => Inner::Entries(inner_parts(entries)),
            Inner::Choices(all) => {
                Inner::Choices(all.into_iter().map(|(name, files)| (name, inner_parts(files))).collect())
            }
        };
        Some(Part { recipe, source, when, conditions, inner, each, shape, path, tree, copy })
    }

    fn given(&mut self, group: &GroupSpec, choice: &Placement, vars: &[Tree]) -> FromRecipes {
        for reference in &group.recipes {
            let name = Spanned { value: reference.value.name.clone(), span: reference.span };
            self.loader.load_recipe(&name, self.sources, self.diagnostics);
        }
        let loader = &*self.loader;
        let recipes = group.recipes.iter().filter_map(|reference| {
            Some((reference, loader.loaded().find(|recipe| recipe.name == reference.value.name)?))
        });
        let groups: Vec<&str> = self.spec.groups.iter().map(|group| group.name.as_str()).collect();
        let lone = group.node_settings.is_empty() && choice.cloud_init.is_empty() && choice.health.is_empty();
        from_recipes(
            &recipes.collect::<Vec<_>>(),
            &RecipeInputs { group, vars, groups: &groups, lone, kept_values: self.kept_values },
            &mut Conditions {
                templates: self.templates,
                sources: self.sources,
                cluster: self.spec.name.value.as_str(),
                provider: &choice.provider,
            },
            self.diagnostics,
        )
    }

    fn recipe(&mut self, recipe: OfRecipe) -> PreparedRecipe {
        let (health, logins) = recipe.health.map(without_logins).unzip();
        PreparedRecipe {
            origin: recipe.origin,
            vars: recipe.typed_vars.iter().map(to_value).collect(),
            plain_vars: recipe.vars.iter().map(to_plain_value).collect(),
            health: health.and_then(|tree| self.prepare(&tree)),
            logins: logins.flatten().and_then(|tree| self.prepare(&tree)),
            late_vars: recipe.late_vars,
            named_values: recipe.named_values,
            conditions: recipe.conditions,
            rules: recipe.rules,
        }
    }

    fn prepare_each(&mut self, trees: Vec<(usize, Tree)>) -> Vec<(usize, Prepared)> {
        trees.into_iter().filter_map(|(recipe, tree)| Some((recipe, self.prepare(&tree)?))).collect()
    }

    fn hook(&mut self, recipe: usize, kind: HookKind, hook: HookSpec) -> Option<PreparedHook> {
        let on = hook.on.map(|role| role.value);
        Some(PreparedHook {
            recipe,
            kind,
            on,
            each: hook.each,
            command: self.prepare(&hook.command)?,
            timeout: hook.timeout,
        })
    }

    fn prepare(&mut self, tree: &Tree) -> Option<Prepared> {
        self.templates.prepare(tree, self.sources).map_err(|mut found| self.diagnostics.append(&mut found)).ok()
    }

    /// A cloud-config in a separate file, or in one text, may have been written for cloud-init. If its first line does not mark
    /// it as a template, templates of other programs in it are left unchanged.
    fn cloud_init(&mut self, cloud_init: &CloudInit) -> Option<Piece> {
        let (tree, text, span) = match cloud_init {
            CloudInit::Mapping(tree) => return Some(tree.clone().into()),
            CloudInit::Text(scalar) => {
                let (tree, mut found) = muster_doc::parse_embedded(self.sources, scalar, "cloud_init");
                self.diagnostics.append(&mut found);
                (tree?, scalar.as_str().unwrap_or_default(), scalar.span)
            }
            CloudInit::Path(path) => {
                let tree = self.loader.yaml(path, self.sources, self.diagnostics)?;
                let text = self.sources.text(tree.span.source);
                (tree, text, path.span)
            }
        };
        if tree.as_map().is_some() {
            return Some(Piece { is_foreign: !is_marked(text), ..tree.into() });
        }
        let message = format!("a cloud-config must be a mapping, but this is {}", tree.kind());
        let hint = "begin with `#cloud-config` and keys such as `packages:` or `runcmd:`; a script goes under `runcmd`";
        let found = Diagnostic::error(codes::CLOUD_INIT, message, hint).at(tree.span, "not a mapping");
        let same = span.source == tree.span.source;
        self.diagnostics.push(if same { found } else { found.related(span, "referred to here") });
        None
    }
}

/// Whether a cloud-config begins with `## template: jinja`, which tells cloud-init that it is a template.
fn is_marked(text: &str) -> bool {
    let first = text.lines().next().unwrap_or_default();
    let kind = first.strip_prefix("##").and_then(|rest| rest.trim_start().strip_prefix("template:"));
    kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("jinja"))
}

/// Warns if all nodes of a group get the same host name, since Slurm, Kubernetes and others would treat them as one.
fn same_host_name(group: &GroupSpec, pieces: &[Piece]) -> Option<Diagnostic> {
    let mut names = pieces.iter().filter_map(|piece| piece.tree.get("fqdn").or_else(|| piece.tree.get("hostname")));
    let name = names.next_back().filter(|name| !name.as_str().is_none_or(is_template))?;
    if group.population.bounds().max < 2 {
        return None;
    }
    let message = format!("every node of `{}` gets the host name `{}`", group.name, name.as_str()?);
    let hint = "remove it to use the node's name, such as web-1, or write a template, as in \"vm-{{ node.index }}\"";
    Some(Diagnostic::warning(codes::NODE_NAME_CLASH, message, hint).at(name.span, "the same for all nodes"))
}

/// Splits health checks into those without and those with database logins, both with the same structure.
fn without_logins(health: Tree) -> (Tree, Option<Tree>) {
    const LOGINS: &str = "mysqldbs";
    let span = health.span;
    let Node::Map(entries) = health.node else { return (health, None) };
    let (mut rest, mut logins) = (Vec::new(), Vec::new());
    for (key, value) in entries {
        match key.text.as_str() {
            LOGINS => logins.push((key, value)),
            "outside" => {
                let (outside, own) = without_logins(value);
                logins.extend(own.map(|own| (key.clone(), own)));
                rest.push((key, outside));
            }
            _ => rest.push((key, value)),
        }
    }
    let logins = (!logins.is_empty()).then_some(Tree { node: Node::Map(logins), span });
    (Tree { node: Node::Map(rest), span }, logins)
}

/// The settings of an existing machine, for its provider.
fn host_tree(host: &HostSpec) -> Tree {
    let span = host.span;
    let text = |text: &String| Tree::text(text.clone(), span);
    let mut entries = Vec::from_iter((!host.address.is_empty()).then(|| ("address", text(&host.address))));
    entries.extend(host.user.as_ref().map(|user| ("user", text(user))));
    entries.extend(host.port.map(|port| ("port", Tree::plain(port.to_string(), span))));
    entries.extend(host.key.as_ref().map(|key| ("key", text(key))));
    entries.extend(host.jump.as_ref().map(|jump| ("jump", text(jump))));
    entries.extend(host.mac.as_ref().map(|mac| ("mac", text(mac))));
    entries.extend(host.bmc.as_ref().map(|bmc| ("bmc", bmc.clone())));
    entries.extend(host.disk.as_ref().map(|disk| ("disk", text(disk))));
    entries.extend(host.loader.as_ref().map(|loader| ("loader", text(loader))));
    let capabilities: Vec<Tree> = host.capabilities.iter().map(text).collect();
    if !capabilities.is_empty() {
        entries.push(("capabilities", Tree::seq(capabilities, span)));
    }
    let key =
        Key { text: if host.boots_from_network { muster_provider::MACHINE_KEY } else { "host" }.to_owned(), span };
    Tree { node: Node::Map(vec![(key, Tree::map(entries, span))]), span }
}
