//! Reads one group of a cluster file.

use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Node, Span, Spanned, Tree, codes};
use muster_types::GroupName;

use crate::cluster::Context;
use crate::model::{CloudInit, Count, GroupSpec, OnFailure, Population, SizeSpec, WorkerSpec};
use crate::{health, hosts, names, node_settings, ports_mounts, rollout, values, variant, work};

pub(crate) fn read(name: GroupName, span: Span, tree: &Tree, context: &Context<'_>, out: &mut Findings) -> GroupSpec {
    // Everything has a default, so `web:` alone is a group of one node.
    let nothing = values::empty(span);
    let tree = if tree.is_null() { &nothing } else { tree };
    let what = format!("the group `{name}`");
    let Some(mut map) = MapReader::new(tree, &what, out) else { return empty(name, span) };
    let mut population = population(&mut map, out);
    let spares = hosts::split_spares(&mut map, &mut population, out);
    let recipes = map.field("recipe").map(|field| values::recipes(&field, out)).unwrap_or_default();
    let scale = work::scale(&mut map, &mut population, &recipes, out);
    let group = GroupSpec {
        node_prefix: map.field("node_prefix").and_then(|field| names::prefix(&field, out)),
        reserved_numbers: std::collections::BTreeSet::new(),
        recipes,
        population_span: map.get("count").or_else(|| map.get("hosts")).map_or(span, |tree| tree.span),
        population,
        spares,
        needs: needs(&mut map, out),
        providers: values::providers(&mut map, context, out),
        image: map.optional("image", out),
        agent: map.optional("agent", out),
        size: map.field("size").map_or_else(SizeSpec::default, |field| values::size(&field, out)),
        tags: values::tags(&mut map, out),
        vars: values::vars(&mut map, out),
        node_settings: Vec::from_iter(node_settings::read(&mut map)),
        cloud_init: map.field("cloud_init").and_then(|field| cloud_init(&field, out)),
        health: map.get("health").filter(|tree| !tree.is_null()).cloned(),
        on: map.get("on").filter(|tree| !tree.is_null()).cloned(),
        certificates: map.get("certificates").filter(|tree| !tree.is_null()).cloned(),
        // A group that scales with the queue consists of workers.
        worker: work::worker(&mut map, out)
            .or_else(|| scale.filter(|scale| scale.by == crate::ScaleBy::Queue).map(|_| WorkerSpec::default())),
        scale,
        ports: values::ports(&mut map, out),
        publish: ports_mounts::publish(&mut map, out),
        mounts: ports_mounts::mounts(&mut map, out),
        on_failure: values::on_failure(&mut map, out),
        rollout: rollout::read(&mut map, out),
        keep: map.optional("keep", out),
        disposable: map.optional("disposable", out).unwrap_or(false),
        timeout: values::timeout(&mut map, out),
        blocks: values::blocks(&mut map, context),
        variants: variant::read(&mut map, context, out),
        filter: filter(&mut map, out),
        name,
        span,
    };
    map.finish(out);
    // Reports only mistakes that do not depend on templates; the others are found after rendering.
    if let Some(tree) = &group.health {
        health::read_health(tree, out);
    }
    if !group.variants.is_empty() && group.candidates().next().is_none() {
        let message = format!("no variant of `{}` matches its filter", group.name);
        let hint = "give a variant the keys and values of `filter`, or relax the filter";
        let at = group.filter.as_ref().map_or(span, |filter| filter.span);
        out.push(Diagnostic::error(codes::VARIANT_NONE, message, hint).at(at, "nothing matches this"));
    }
    group
}

impl GroupSpec {
    /// A group of one node with all defaults.
    pub fn new(name: GroupName, span: Span) -> Self {
        empty(name, span)
    }
}

fn empty(name: GroupName, span: Span) -> GroupSpec {
    GroupSpec {
        name,
        span,
        node_prefix: None,
        reserved_numbers: std::collections::BTreeSet::new(),
        recipes: Vec::new(),
        population: Population::Count(Count { min: 1, max: 1 }),
        spares: Vec::new(),
        population_span: span,
        needs: Vec::new(),
        providers: Vec::new(),
        image: None,
        agent: None,
        size: SizeSpec::default(),
        tags: std::collections::BTreeMap::new(),
        vars: values::empty(span),
        node_settings: Vec::new(),
        cloud_init: None,
        health: None,
        on: None,
        certificates: None,
        worker: None,
        scale: None,
        ports: Vec::new(),
        publish: Vec::new(),
        mounts: Vec::new(),
        on_failure: Spanned { value: OnFailure::default(), span },
        rollout: None,
        keep: None,
        disposable: false,
        timeout: None,
        blocks: std::collections::BTreeMap::new(),
        variants: Vec::new(),
        filter: None,
    }
}

fn population(map: &mut MapReader<'_>, out: &mut Findings) -> Population {
    let one = Population::Count(Count { min: 1, max: 1 });
    let count = map.entry("count");
    let hosts = map.entry("hosts");
    match (count, hosts) {
        (None, None) => one,
        (Some((count, _)), Some((hosts, _))) => {
            let hint = "keep `count` to create machines, or `hosts` to use existing ones";
            let found = Diagnostic::error(codes::COUNT_AND_HOSTS, "a group cannot have both `count` and `hosts`", hint);
            out.push(found.at(hosts.span, "hosts").related(count.span, "and a count"));
            one
        }
        (Some((_, tree)), None) => values::count(&Field::new("count", tree), out).map_or(one, Population::Count),
        (None, Some((key, tree))) => {
            let hosts = hosts::read(key, tree, out);
            if hosts.is_empty() { one } else { Population::Hosts(hosts) }
        }
    }
}

fn needs(map: &mut MapReader<'_>, out: &mut Findings) -> Vec<Spanned<GroupName>> {
    let Some(field) = map.field("needs").filter(|field| !field.tree.is_null()) else { return Vec::new() };
    field.items(true, out).iter().filter_map(|item| names::reference(item, out)).collect()
}

pub(crate) fn cloud_init(field: &Field<'_>, out: &mut Findings) -> Option<CloudInit> {
    match &field.tree.node {
        Node::Map(_) => Some(CloudInit::Mapping(field.tree.clone())),
        Node::Scalar(scalar) => {
            let text = scalar.text.trim();
            // A cloud-config has keys; one line without any is the name of a file, such as `user-data`.
            let has_keys = text.starts_with(['{', '#']) || text.contains(": ") || text.ends_with(':');
            Some(if !text.is_empty() && !text.contains('\n') && !has_keys {
                CloudInit::Path(Spanned { value: text.to_owned(), span: field.tree.span })
            } else {
                CloudInit::Text(field.tree.clone())
            })
        }
        _ => {
            let hint = "write cloud-config as a mapping or as text after `|`, or the path of a file that holds it";
            field.wrong("a cloud-config", hint, out);
            None
        }
    }
}

fn filter(map: &mut MapReader<'_>, out: &mut Findings) -> Option<Tree> {
    let field = map.field("filter")?;
    if field.tree.as_map().is_none() {
        field.wrong("a mapping", "write keys and values that a variant must have, as in `{ provider: local }`", out);
        return None;
    }
    Some(field.tree.clone())
}
