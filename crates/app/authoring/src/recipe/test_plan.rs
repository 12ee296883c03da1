//! Reads the key `test` of a recipe: the cluster on which it is tested, and the commands that show that it works.

use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, SourceId, Span, Tree, codes, suggest};
use muster_recipe::Recipe;

const TIMEOUT: Duration = Duration::from_mins(2);

pub(super) struct TestPlan {
    /// A cluster file without its name.
    pub(super) cluster: Tree,
    /// Store data, once.
    pub(super) write: Vec<Probe>,
    /// Must pass after each scenario; repeated until they do.
    pub(super) verify: Vec<Probe>,
    /// Run again and again while groups are scaled or edited, and must never fail.
    pub(super) load: Vec<Probe>,
    /// Groups whose data is lost with a machine, so that `write` runs again.
    pub(super) loses_data: Vec<String>,
    /// Create data on nodes that have the packages of the recipe, but not the recipe.
    pub(super) foreign_write: Vec<Probe>,
    /// Must pass after `up` has refused the recipe there.
    pub(super) foreign_verify: Vec<Probe>,
    pub(super) edits: Vec<Edit>,
    /// These commands start work, such as a job, before each edit and before the upgrade.
    pub(super) work_start: Vec<Probe>,
    /// These commands show that the work has outlasted the change, and end it.
    pub(super) work_verify: Vec<Probe>,
    /// Whether `load` and `work_verify` may fail in the upgrade.
    pub(super) upgrade_interrupts: bool,
    /// These commands must pass while the recipe is removed.
    pub(super) removed: Vec<Probe>,
    /// The paths, units and ports that are not compared.
    pub(super) ignore: Vec<String>,
    pub(super) backup: BackupChecks,
}

/// The commands that only the scenario `backup` runs.
#[derive(Default)]
pub(super) struct BackupChecks {
    /// These commands store further data before the backup.
    pub(super) write: Vec<Probe>,
    /// These commands run during the backup, in place of the test's `load`.
    pub(super) load: Vec<Probe>,
    /// These commands must pass before the backup, and after each restore.
    pub(super) verify: Vec<Probe>,
    /// These commands change the data after a backup, to which the running cluster then has to return.
    pub(super) change: Vec<Probe>,
}

/// Values of variables that are set together, and then taken back.
pub(super) struct Edit {
    pub(super) name: String,
    pub(super) vars: Vec<(String, Tree)>,
    /// These commands show that the values have their effect.
    pub(super) verify: Vec<Probe>,
    /// These commands show that the effect has ended.
    pub(super) undone: Vec<Probe>,
    /// Whether `load` and `work_verify` may fail.
    pub(super) interrupts: bool,
    /// A part of the message with which `up` must refuse the values.
    pub(super) refused: Option<String>,
    /// A part of the message with which `up` must refuse to take them back.
    pub(super) refused_back: Option<String>,
}

/// A shell command on a set of nodes.
pub(super) struct Probe {
    pub(super) on: String,
    pub(super) command: String,
    pub(super) timeout: Duration,
}

impl TestPlan {
    pub(super) fn of(recipe: &Recipe) -> Result<Self, Failure> {
        let nothing = Tree::map::<&str>([], Span { source: SourceId(0), start: 0, end: 0 });
        let mut out = Findings::default();
        let map = MapReader::new(recipe.test.as_ref().unwrap_or(&nothing), "`test`", &mut out);
        let plan = map.map(|mut map| {
            let plan = Self {
                cluster: map.get("cluster").cloned().unwrap_or_else(|| one_node_each(recipe, nothing.span)),
                write: probes(&mut map, "write", &mut out),
                verify: probes(&mut map, "verify", &mut out),
                load: probes(&mut map, "load", &mut out),
                loses_data: map.list("loses_data", true, &mut out),
                foreign_write: probes(&mut map, "foreign_write", &mut out),
                foreign_verify: probes(&mut map, "foreign_verify", &mut out),
                edits: edits(&mut map, recipe, &mut out),
                work_start: probes(&mut map, "work_start", &mut out),
                work_verify: probes(&mut map, "work_verify", &mut out),
                upgrade_interrupts: map.optional("upgrade_interrupts", &mut out).unwrap_or(false),
                removed: probes(&mut map, "removed", &mut out),
                ignore: map.list("ignore", true, &mut out),
                backup: backup_checks(&mut map, &mut out).unwrap_or_default(),
            };
            map.finish(&mut out);
            plan
        });
        plan.filter(|_| out.diagnostics.is_empty()).ok_or_else(|| {
            let messages: Vec<&str> = out.diagnostics.iter().map(|found| found.message.as_str()).collect();
            let hint = out.diagnostics.first().map(|found| found.hint.clone()).unwrap_or_default();
            Failure::new(format!("the recipe `{}`: {}", recipe.name, messages.join("; ")), hint, ExitStatus::BAD_FILE)
        })
    }

    pub(super) fn use_image(&mut self, image: &str) {
        let span = self.cluster.span;
        let groups = self.cluster.get("groups").and_then(Tree::as_map).unwrap_or_default().iter();
        let groups =
            groups.map(|(name, _)| (name.text.as_str(), Tree::map([("image", Tree::text(image, span))], span)));
        self.cluster = self.cluster.merged(&Tree::map([("groups", Tree::map(groups, span))], span));
    }
}

/// The names of the variables of all roles.
pub(super) fn variables(recipe: &Recipe) -> Vec<&str> {
    let parts = std::iter::once(&recipe.common).chain(recipe.roles.values());
    parts.flat_map(|part| part.vars.keys()).map(String::as_str).collect()
}

fn backup_checks(map: &mut MapReader<'_>, out: &mut Findings) -> Option<BackupChecks> {
    let mut map = MapReader::new(map.get("backup")?, "`backup` of `test`", out)?;
    let checks = BackupChecks {
        write: probes(&mut map, "write", out),
        load: probes(&mut map, "load", out),
        verify: probes(&mut map, "verify", out),
        change: probes(&mut map, "change", out),
    };
    map.finish(out);
    Some(checks)
}

fn edits(map: &mut MapReader<'_>, recipe: &Recipe, out: &mut Findings) -> Vec<Edit> {
    let Some(field) = map.field("edits") else { return Vec::new() };
    field.items(false, out).iter().filter_map(|item| edit(item.tree, recipe, out)).collect()
}

fn edit(tree: &Tree, recipe: &Recipe, out: &mut Findings) -> Option<Edit> {
    let mut map = MapReader::new(tree, "an entry of `edits`", out)?;
    let vars = map.get("vars").and_then(Tree::as_map).unwrap_or_default();
    if vars.is_empty() {
        map.missing("vars", "give variables other values, as in `vars: { port: 8001 }`", out);
    }

    let known = variables(recipe);
    let names: Vec<&str> = vars.iter().map(|(key, _)| key.text.as_str()).collect();
    for name in names.iter().filter(|name| !known.contains(name)) {
        let message = format!("`edits` sets `{name}`, which is not a variable of the recipe");
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, suggest::hint(name, &known, "variable")));
    }

    let edit = Edit {
        name: map.optional("name", out).unwrap_or_else(|| names.join(",")),
        vars: vars.iter().map(|(key, value)| (key.text.clone(), value.clone())).collect(),
        verify: probes(&mut map, "verify", out),
        undone: probes(&mut map, "undone", out),
        interrupts: map.optional("interrupts", out).unwrap_or(false),
        refused: map.optional("refused", out),
        refused_back: map.optional("refused_back", out),
    };
    map.finish(out);

    if [&edit.refused, &edit.refused_back].into_iter().flatten().any(|text| text.trim().is_empty()) {
        let message = format!("the edit `{}` would accept any failure as its refusal", edit.name);
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, "give a part of the expected message"));
    }

    let is_unreachable = match (&edit.refused, &edit.refused_back) {
        (Some(_), back) => back.is_some() || !edit.verify.is_empty() || !edit.undone.is_empty(),
        (None, back) => back.is_some() && !edit.undone.is_empty(),
    };
    if is_unreachable {
        let message = format!("the edit `{}` has checks for a change that is refused", edit.name);
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, "remove them, since they would never run"));
    }
    Some(edit)
}

fn probes(map: &mut MapReader<'_>, key: &'static str, out: &mut Findings) -> Vec<Probe> {
    let Some(field) = map.field(key) else { return Vec::new() };
    let items = field.tree.as_seq().unwrap_or(std::slice::from_ref(field.tree));
    let probe = |item: &Tree| {
        let mut map = MapReader::new(item, "a command of `test`", out)?;
        let on = map.required("on", "name the nodes that run it, as in `on: head-1` or `on: \"@worker\"`", out);
        let command = map.required("command", "write a shell command", out);
        let timeout = map.optional("timeout", out).unwrap_or(TIMEOUT);
        map.finish(out);
        Some(Probe { on: on?, command: command?, timeout })
    };
    items.iter().filter_map(probe).collect()
}

/// A group for each role; those that need others can be scaled.
fn one_node_each(recipe: &Recipe, span: Span) -> Tree {
    let group = |reference: String, count: &str| {
        let entries = [("recipe", reference.as_str()), ("image", "debian-12"), ("count", count)];
        Tree::map(entries.map(|(key, value)| (key, Tree::plain(value, span))), span)
    };
    let roles = recipe.roles.iter().filter(|(_, role)| !role.optional).map(|(name, role)| {
        let count = if role.needs.is_empty() { "1" } else { "1..2" };
        (name.replace('_', "-"), group(format!("{}/{name}", recipe.name), count))
    });
    let only = recipe.roles.is_empty().then(|| ("node".to_owned(), group(recipe.name.clone(), "1..2")));
    Tree::map([("groups", Tree::map(roles.chain(only), span))], span)
}
