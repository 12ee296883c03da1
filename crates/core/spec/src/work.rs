//! Reads `worker` and `scale`: which queued tasks a group runs, and how it scales with that queue or with Slurm's.

use muster_doc::read::{Findings, MapReader, Read as _};
use muster_doc::{Diagnostic, Node, Spanned, codes};
use muster_task::QueueName;

use crate::model::{Count, Population, RecipeRef, ScaleBy, ScaleSpec, WorkerSpec};
use crate::values::check_bounds;

/// `worker: true`, or the queues whose tasks the nodes run.
pub(crate) fn worker(map: &mut MapReader<'_>, out: &mut Findings) -> Option<WorkerSpec> {
    let field = map.field("worker")?;
    if matches!(field.tree.node, Node::Scalar(_)) {
        return bool::read(&field, out)?.then(WorkerSpec::default);
    }
    let mut map = MapReader::new(field.tree, "`worker`", out)?;
    let mut worker = WorkerSpec::default();
    if let Some(queues) = map.field("queues") {
        let hint = "letters, digits, `-`, `_` and `.`";
        let names = queues.items(true, out);
        worker.queues = names.iter().filter_map(|name| name.parsed::<QueueName>(codes::READ_TYPE, hint, out)).collect();
    }
    map.finish(out);
    Some(worker)
}

/// `scale: { by: queue }`: the number of nodes follows the queued tasks, or with `by: slurm` its jobs, within the range of
/// `count`. The range may also be given here.
pub(crate) fn scale(
    map: &mut MapReader<'_>,
    population: &mut Population,
    recipes: &[Spanned<RecipeRef>],
    out: &mut Findings,
) -> Option<ScaleSpec> {
    let field = map.field("scale")?;
    let mut map = MapReader::new(field.tree, "`scale`", out)?;
    if map.get("by").is_none() {
        map.missing("by", "write `scale: { by: queue }` or `scale: { by: slurm }`", out);
    }
    let by = map.field("by").and_then(|by| by.choice(&[("queue", ScaleBy::Queue), ("slurm", ScaleBy::Slurm)], out));
    let by = by.unwrap_or_default();
    let (deadline, idle): (Option<std::time::Duration>, _) = (map.optional("deadline", out), map.optional("idle", out));
    let (min, max): (Option<u32>, Option<u32>) = (map.optional("min", out), map.optional("max", out));
    map.finish(out);
    if let Population::Count(count) = population
        && (min.is_some() || max.is_some())
    {
        let wanted = Count { min: min.unwrap_or(count.min), max: max.unwrap_or(count.max) };
        *count = check_bounds(wanted, field.tree.span, out)?;
    }
    let scale = ScaleSpec { by, deadline, idle };
    if by == ScaleBy::Slurm {
        if let Some((message, hint)) = slurm_mistake(&scale, population, recipes, min.or(max).is_some()) {
            out.push(Diagnostic::error(codes::READ_TYPE, message, hint).at(field.tree.span, "here"));
            return None;
        }
        if matches!(population, Population::Hosts(_)) {
            return Some(scale);
        }
    }
    let Count { min, max } = population.bounds();
    if min == max {
        let message = "a group whose `count` is one number cannot scale";
        let hint = "give it a range, as in `count: 0..10`";
        out.push(Diagnostic::error(codes::COUNT_RANGE, message, hint).at(field.tree.span, "not a range"));
        return None;
    }
    Some(scale)
}

/// A message and a hint.
fn slurm_mistake(
    scale: &ScaleSpec,
    population: &Population,
    recipes: &[Spanned<RecipeRef>],
    has_bounds: bool,
) -> Option<(&'static str, &'static str)> {
    if !recipes.iter().any(|recipe| recipe.value.is("slurm", "compute")) {
        return Some(("only compute nodes can scale with Slurm", "give the group the recipe `slurm/compute`"));
    }
    if scale.deadline.is_some() {
        return Some(("Slurm decides how many nodes its jobs need", "remove `deadline`"));
    }
    let Population::Hosts(hosts) = population else { return None };
    if !hosts.iter().all(|host| host.boots_from_network) {
        return Some(("existing hosts cannot be powered on", "remove `scale`, or use bare-metal hosts"));
    }
    has_bounds
        .then_some(("`min` and `max` do not apply to hosts", "put hosts that stay on into a group without `scale`"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use muster_doc::SourceMap;

    use crate::{Context, Count, GroupSpec, Population, ScaleBy, ScaleSpec, WorkerSpec};

    fn read(group: &str) -> (GroupSpec, usize) {
        let text = format!("cluster: a\ngroups: {{ web: {group} }}\n");
        let (tree, _) = muster_doc::parse(&mut SourceMap::default(), "a.yaml", &text);
        let (spec, found) = crate::read(&tree.unwrap(), &Context { providers: &[] });
        (spec.unwrap().groups.remove(0), found.len())
    }

    #[test]
    fn a_group_runs_tasks_of_all_queues_or_of_some() {
        assert_eq!(read("{}").0.worker, None);
        assert_eq!(read("{ worker: false }").0.worker, None);
        assert_eq!(read("{ worker: true }").0.worker, Some(WorkerSpec::default()));
        let some = WorkerSpec { queues: vec!["render".parse().unwrap(), "b".parse().unwrap()] };
        let (group, found) = read("{ worker: { queues: [render, b] } }");
        assert_eq!((group.worker, found), (Some(some), 0));
        assert_eq!(read("{ worker: { queues: a b } }").1, 1);
        assert_eq!(read("{ worker: { queue: a } }").1, 1);
    }

    #[test]
    fn a_group_that_scales_needs_a_range_and_runs_tasks() {
        let (group, found) = read("{ count: 0..5, scale: { by: queue, deadline: 2h } }");
        let scale = ScaleSpec { by: ScaleBy::Queue, deadline: Some(Duration::from_hours(2)), idle: None };
        assert_eq!((group.scale, found), (Some(scale), 0));
        assert_eq!(group.worker, Some(WorkerSpec::default()));
        let (group, found) = read("{ scale: { by: queue, min: 0, max: 20 } }");
        assert_eq!((group.population, found), (Population::Count(Count { min: 0, max: 20 }), 0));
        for bad in [
            "{ scale: { by: queue } }",
            "{ scale: { by: queue, min: 3, max: 2 } }",
            "{ count: 0..5, scale: { by: moon } }",
            "{ count: 0..5, scale: {} }",
            "{ count: 0..5, scale: { by: slurm } }",
            "{ recipe: slurm/compute, scale: { by: slurm } }",
            "{ recipe: slurm/compute, count: 0..5, scale: { by: slurm, deadline: 1h } }",
            "{ recipe: slurm/compute, hosts: [a, b], scale: { by: slurm } }",
        ] {
            assert_eq!(read(bad).1, 1, "{bad}");
        }
    }

    #[test]
    fn a_group_that_scales_with_slurm_runs_no_tasks() {
        let (group, found) = read("{ recipe: [baseline, slurm/compute], count: 0..5, scale: { by: slurm } }");
        assert_eq!((group.scale.map(|scale| scale.by), group.worker, found), (Some(ScaleBy::Slurm), None, 0));
    }
}
