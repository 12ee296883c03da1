//! Reads the key `test` of a recipe: the cluster on which it is tested, and the commands that show that it works.

use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_doc::read::{Findings, MapReader};
use muster_doc::{SourceId, Span, Tree};
use muster_recipe::Recipe;

const TIMEOUT: Duration = Duration::from_mins(2);

pub(super) struct TestPlan {
    /// A cluster file without its name.
    pub(super) cluster: Tree,
    /// Store data, once.
    pub(super) write: Vec<Probe>,
    /// Must pass after each scenario; repeated until they do.
    pub(super) verify: Vec<Probe>,
    /// Run again and again while groups are scaled, and must never fail.
    pub(super) load: Vec<Probe>,
    /// Groups whose data is lost with a machine, so that `write` runs again.
    pub(super) loses_data: Vec<String>,
    /// Create data on nodes that have the packages of the recipe, but not the recipe.
    pub(super) foreign_write: Vec<Probe>,
    /// Must pass after `up` has refused the recipe there.
    pub(super) foreign_verify: Vec<Probe>,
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
