//! Determines the settings that a group gets from its recipes.

pub(crate) mod conditions;
mod entries;
pub(crate) mod label;
pub(crate) mod list;
pub(crate) mod named_values;
pub(crate) mod pieces;
mod rules;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use muster_api::RecipeRules;
use muster_doc::{Diagnostic, Span, Spanned, Tree, codes};
use muster_recipe::{
    ClusterNames, DataSpec, Function, HookKind, HookSpec, Recipe, Role, RoleFault, StepForm, StepKind,
};
use muster_spec::{GroupSpec, RecipeRef};

use self::conditions::Decisions;
use self::pieces::{Piece, of_step, when};
use super::context::Origin;
use super::from_recipe::list::{RoleNeed, Selected, conflicts, declared, undeclared, vars_of};
use super::from_recipe::named_values::{Conditions, Entries};
use super::handlers::handlers;
use super::kept_defaults::{KeptInGroup, KeptValues, UsedRole};
use super::render::variables::{self, Early, LateVariables};
use super::{DeclaredData, NodeValues, OwnerTask, RecipeSettings};

const FIND_TIMEOUT: Duration = Duration::from_mins(1);

/// What differs between the recipes of a group.
#[derive(Default)]
pub(crate) struct OfRecipe {
    pub(crate) origin: Option<Origin>,
    /// The variables with their defaults; one entry for each kind of node.
    pub(crate) vars: Vec<Tree>,
    /// The same, converted to the types that the recipe declares.
    pub(crate) typed_vars: Vec<Tree>,
    /// Those of them that are rendered for each node.
    pub(crate) late_vars: Vec<LateVariables>,
    /// Empty, or one entry for each kind of node.
    pub(crate) rules: Vec<RecipeRules>,
    pub(crate) health: Option<Tree>,
    pub(crate) named_values: Entries,
    pub(crate) conditions: Decisions,
}

/// The numbers are positions in `each`.
#[derive(Default)]
pub(crate) struct FromRecipes {
    /// At least one: the group's own templates see what the first recipe sees.
    pub(crate) each: Vec<OfRecipe>,
    pub(crate) pieces: Vec<Piece>,
    pub(crate) ports: Vec<u16>,
    /// Those of them that are not internal.
    pub(crate) public_ports: Vec<u16>,
    pub(crate) shared_folders: Vec<(usize, PathBuf, Option<String>)>,
    pub(crate) hooks: Vec<(usize, HookKind, HookSpec)>,
    pub(crate) certificates: Vec<(usize, Tree)>,
    /// The observed places of lasting data, each with the `key` of its entry.
    pub(crate) data: Vec<(usize, Tree)>,
    /// The same for how it is backed up.
    pub(crate) backups: Vec<(usize, Tree)>,
    /// `starts` and the keys about the access to ports, each as a mapping with that key.
    pub(crate) declarations: Vec<Piece>,
    pub(crate) for_owner: RecipeSettings,
    /// Whether its machines hold data.
    pub(crate) keep: bool,
    pub(crate) needs: Vec<RoleNeed>,
    /// The names of the variables that the recipes declare.
    pub(crate) declared_vars: BTreeSet<String>,
    /// The variables that the recipes declare, if nothing else uses variables.
    pub(crate) known_vars: Option<BTreeSet<String>>,
    pub(crate) kept_defaults: KeptInGroup,
}

/// The inputs from the cluster file.
pub(crate) struct RecipeInputs<'a> {
    pub(crate) group: &'a GroupSpec,
    /// The variables in the file, one entry for each kind of node.
    pub(crate) vars: &'a [Tree],
    /// The names of the file's groups.
    pub(crate) groups: &'a [&'a str],
    /// Whether only the recipes use the group's variables.
    pub(crate) lone: bool,
    pub(crate) kept_values: &'a KeptValues,
}

/// Reads the settings of the group's recipes, and checks its variables. `recipes` are those of its list that can be read.
pub(crate) fn from_recipes(
    recipes: &[(&Spanned<RecipeRef>, &Recipe)],
    inputs: &RecipeInputs<'_>,
    conditions: &mut Conditions<'_>,
    out: &mut Vec<Diagnostic>,
) -> FromRecipes {
    let selected = recipes.iter().filter_map(|&(reference, recipe)| {
        Some(Selected { reference, function: function(recipe, reference.value.role.as_deref(), reference.span, out)? })
    });
    let selected: Vec<Selected<'_>> = selected.collect();
    let early = Early {
        cluster: conditions.cluster,
        group: Some(inputs.group.name.as_str()),
        sources: conditions.sources,
        filters: conditions.templates.configuration(),
    };
    let mut all = FromRecipes::default();
    if selected.is_empty() {
        let origin = recipes.first().map(|(_, recipe)| origin(recipe, &[]));
        let resolved = inputs.vars.iter().map(|vars| variables::resolve(vars, early, out));
        let (vars, late_vars): (Vec<Tree>, _) =
            resolved.map(|(vars, late)| (vars.clone(), LateVariables::new(&vars, &late, early))).unzip();
        all.each.push(OfRecipe { origin, typed_vars: vars.clone(), vars, late_vars, ..OfRecipe::default() });
        return all;
    }
    out.extend(inputs.vars.iter().flat_map(|vars| conflicts(&selected, vars)));
    // Variables may use each other.
    let is_lone = inputs.lone
        && !inputs.vars.iter().any(muster_doc::template::holds_template)
        && selected.len() == inputs.group.recipes.len();
    all.declared_vars = declared(&selected);
    all.known_vars = is_lone.then(|| declared(&selected));
    let unknown = all.known_vars.as_ref().map(|known| undeclared(&inputs.group.vars, known));
    for (at, Selected { reference, function }) in selected.iter().enumerate() {
        let needs = needs(function, &reference.value);
        let mut own = OfRecipe { origin: Some(origin(function.recipe, &needs)), ..OfRecipe::default() };
        own.named_values = conditions.prepare(function, out);
        let used = UsedRole { function, role: reference.value.role.as_deref(), vars: inputs.vars };
        let defaults = inputs.kept_values.defaults_of(used, reference.span, &mut all.kept_defaults);
        for (kind, vars) in inputs.vars.iter().enumerate() {
            let (merged, late) =
                variables::resolve(&defaults.merged(&vars_of(&function.recipe.name, vars)), early, out);
            let (unknown, names) = (unknown.as_ref().filter(|_| at == 0), ClusterNames { groups: Some(inputs.groups) });
            out.extend(function.check_vars(&merged, unknown, reference.span, names));
            let completed = function.completed(&merged);
            let typed = function.typed(&completed);
            own.late_vars.push(LateVariables::new(&typed, &late, early));
            own.typed_vars.push(typed);
            for (condition, verdict) in conditions.decide(function, &own.named_values, (&completed, &late), out) {
                own.conditions.add(kind, condition, verdict);
            }
            own.vars.push(completed);
        }
        all.needs.extend(needs.into_iter().map(|role| RoleNeed {
            role: RecipeRef { name: function.recipe.name.clone(), role: Some(role) },
            span: reference.span,
        }));
        let is_repeated = selected[..at].iter().any(|earlier| earlier.function.recipe.name == function.recipe.name);
        all.add(own, function, usize::from(is_repeated), out);
    }
    all
}

impl FromRecipes {
    /// `skipped`: 1 if another role of the same recipe has brought the part that they share.
    fn add(&mut self, mut own: OfRecipe, function: &Function<'_>, skipped: usize, out: &mut Vec<Diagnostic>) {
        let at = self.each.len();
        own.rules = own.typed_vars.iter().filter_map(|vars| rules::of(function, vars)).collect();
        self.for_owner.has_rules |= !own.rules.is_empty();

        let mut added = Vec::new();
        for step in function.steps() {
            let form = function.form_of(step);
            added.push(of_step(step, &form));
            let key = NodeValues::key(step.kind, &function.recipe.name, &step.name.value);
            if let StepForm::Script { path, reload: None, .. } = form
                && !self.for_owner.tasks.iter().any(|task| task.key == key)
            {
                self.for_owner.tasks.push(OwnerTask {
                    key,
                    path,
                    once: step.kind == StepKind::Once,
                    irreversible: step.irreversible.clone(),
                    timeout: step.timeout,
                });
            }
        }
        // Handlers of the role are stored next to the shared ones.
        for (part, place) in function.parts.iter().zip(["recipe", "role"]).skip(skipped) {
            let place = if at == 0 { place.to_owned() } else { format!("{place}-{}", at + 1) };
            added.extend(pieces::of_role(part, out));
            self.certificates.extend(part.certificates.clone().map(|tree| (at, tree)));
            self.declarations.extend(declarations(part).into_iter().map(|piece| Piece { recipe: at, ..piece }));
            let handlers = part.on.as_ref().and_then(|on| handlers(on, &place, out));
            added.extend(handlers.map(|tree| Piece::of_recipe(tree, None)));
        }
        if function.keep() {
            self.for_owner.origins.with_data.insert(function.recipe.name.clone());
        }
        self.pieces.extend(added.into_iter().map(|piece| Piece { recipe: at, ..piece }));
        for (kind, hook) in function.hooks() {
            if !self.hooks.iter().any(|(_, of, known)| *of == kind && known.command.span == hook.command.span) {
                self.hooks.push((at, kind, hook.clone()));
            }
            self.for_owner.surveys.extend((kind == HookKind::SurveyAsk).then(|| function.recipe.name.clone()));
            self.for_owner.has_join_hook |= kind == HookKind::Join;
            self.for_owner.has_cluster_health |= kind == HookKind::ClusterHealth;
        }
        self.add_data(at, function);
        if !function.recipe.systems.values.is_empty() {
            self.for_owner.systems.insert(function.recipe.name.clone(), function.recipe.systems.supported.clone());
        }
        let folders = function.shared_folders().into_iter();
        self.shared_folders.extend(folders.map(|folder| (at, folder.path.clone(), when(folder.when.as_ref()))));
        for (kind, vars) in own.vars.iter().enumerate() {
            let holds = |name: &str| own.conditions.may_hold(kind, name);
            let ports = function.ports_with(Some(vars), holds);
            self.public_ports.extend(ports.difference(&function.internal_ports_with(Some(vars), holds)));
            self.ports.extend(ports);
        }
        self.for_owner.access.extend(function.access().cloned());
        self.keep |= function.keep();
        self.for_owner.one_at_a_time |= function.one_at_a_time();
        let changed = function.parts.iter().flat_map(|part| &part.files).filter(|file| file.changed_by_commands);
        self.for_owner.changed_by_commands.extend(changed.map(|file| file.path.value.clone()));
        self.each.push(OfRecipe { health: function.health().cloned(), ..own });
    }

    fn add_data(&mut self, at: usize, function: &Function<'_>) {
        for (name, (data, part)) in function.data() {
            let key = format!("{}/{name}", function.recipe.name);
            let files = part.files.iter().filter(|file| file.when.is_none()).map(|file| file.path.value.clone());
            let files = files.filter(|path| !muster_doc::read::is_template(path)).collect();
            self.declare(at, DeclaredData { key, kind: data.kind, files }, data);
        }
    }

    /// `roles`: the settings of `all`, and the group's own.
    pub(crate) fn add_data_of_group(&mut self, roles: &[Role]) {
        for (name, data) in roles.iter().flat_map(|role| &role.data) {
            let key = format!("{}/{name}", DeclaredData::GROUP);
            self.declare(0, DeclaredData { key, kind: data.kind, files: Vec::new() }, data);
            self.keep = true;
        }
    }

    fn declare(&mut self, at: usize, declared: DeclaredData, data: &DataSpec) {
        if self.for_owner.data.contains(&declared) {
            return;
        }
        let key = Tree::text(declared.key.as_str(), data.script.span);
        let with_key = |tree| (at, pieces::with_key(tree, "key", Some(key.clone())));
        self.data.extend(data.observed.clone().map(with_key));
        self.backups.extend(data.backup.clone().map(with_key));
        self.for_owner.data.push(declared);
        let hook = HookSpec { on: None, each: false, command: data.script.clone(), timeout: FIND_TIMEOUT };
        self.hooks.push((at, HookKind::FindData, hook));
    }
}

fn origin(recipe: &Recipe, needs: &[String]) -> Origin {
    let readable = needs.iter().filter_map(|role| {
        let steps = recipe.function(Some(role)).ok()?.steps().into_iter();
        let values = steps.filter(|step| step.kind == StepKind::Publish).map(|step| step.name.value.clone());
        Some((role.clone(), values.collect()))
    });
    Origin {
        recipe: recipe.name.clone(),
        roles: recipe.roles.keys().cloned().collect(),
        secrets: recipe.secrets().keys().map(|name| (*name).to_owned()).collect(),
        readable: readable.collect(),
        systems: recipe.systems.clone().into(),
    }
}

/// The needed roles. A role that all roles need does not need itself.
fn needs(function: &Function<'_>, reference: &RecipeRef) -> Vec<String> {
    let needs = function.needs().into_iter().map(|need| need.value.clone());
    needs.filter(|need| Some(need) != reference.role.as_ref()).collect()
}

fn function<'r>(recipe: &'r Recipe, role: Option<&str>, span: Span, out: &mut Vec<Diagnostic>) -> Option<Function<'r>> {
    recipe
        .function(role)
        .map_err(|fault| {
            let name = &recipe.name;
            let hint = match &fault {
                RoleFault::Unknown { roles, .. } if roles.is_empty() => {
                    format!("it has no roles; write `{name}` alone")
                }
                RoleFault::Unknown { role, roles, .. } => {
                    let roles: Vec<&str> = roles.iter().map(String::as_str).collect();
                    muster_doc::suggest::hint(role, &roles, "role")
                }
                RoleFault::Needed { roles, .. } => {
                    let roles: Vec<String> = roles.iter().map(|role| format!("`{name}/{role}`")).collect();
                    format!("write one of {}", roles.join(", "))
                }
            };
            out.push(Diagnostic::error(codes::RECIPE_ROLE, fault.to_string(), hint).at(span, "requested here"));
        })
        .ok()
}

/// The keys that describe a part of a recipe, and add nothing to the cloud-config.
fn declarations(role: &Role) -> Vec<Piece> {
    let mut pieces = Vec::new();
    for (condition, section) in role.sections() {
        let keys = [
            ("without_login", &section.without_login),
            ("without_tls", &section.without_tls),
            ("admit", &section.admit),
            ("closes", &section.closes),
            ("opens_access", &section.opens_access),
            ("starts", &section.starts),
        ];
        for (key, tree) in keys {
            let tree = tree.as_ref().map(|tree| Tree::map([(key, tree.clone())], tree.span));
            pieces.extend(tree.map(|tree| Piece::of_recipe(tree, when(condition))));
        }
    }
    pieces
}
