//! Reads `worker` and `scale`: which queued tasks a group runs, and how it scales with the queue.

use muster_doc::read::{Findings, MapReader, Read as _};
use muster_doc::{Diagnostic, Node, codes};
use muster_task::QueueName;

use crate::model::{Count, Population, ScaleSpec, WorkerSpec};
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

/// `scale: { by: queue }`: the number of nodes follows the queued tasks, within the range of `count`. The range may also be
/// given here.
pub(crate) fn scale(map: &mut MapReader<'_>, population: &mut Population, out: &mut Findings) -> Option<ScaleSpec> {
    let field = map.field("scale")?;
    let mut map = MapReader::new(field.tree, "`scale`", out)?;
    let hint = "write `scale: { by: queue }`";
    if let Some(by) = map.field("by") {
        by.choice(&[("queue", ())], out);
    } else {
        map.missing("by", hint, out);
    }
    let (deadline, idle) = (map.optional("deadline", out), map.optional("idle", out));
    let (min, max): (Option<u32>, Option<u32>) = (map.optional("min", out), map.optional("max", out));
    map.finish(out);
    if let Population::Count(count) = population
        && (min.is_some() || max.is_some())
    {
        let wanted = Count { min: min.unwrap_or(count.min), max: max.unwrap_or(count.max) };
        *count = check_bounds(wanted, field.tree.span, out)?;
    }
    let Count { min, max } = population.bounds();
    if min == max {
        let message = "a group whose `count` is one number cannot scale";
        let hint = "give it a range, as in `count: 0..10`";
        out.push(Diagnostic::error(codes::COUNT_RANGE, message, hint).at(field.tree.span, "not a range"));
        return None;
    }
    Some(ScaleSpec { deadline, idle })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use muster_doc::SourceMap;

    use crate::{Context, Count, GroupSpec, Population, ScaleSpec, WorkerSpec};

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
        let scale = ScaleSpec { deadline: Some(Duration::from_hours(2)), idle: None };
        assert_eq!((group.scale, found), (Some(scale), 0));
        assert_eq!(group.worker, Some(WorkerSpec::default()));
        let (group, found) = read("{ scale: { by: queue, min: 0, max: 20 } }");
        assert_eq!((group.population, found), (Population::Count(Count { min: 0, max: 20 }), 0));
        for bad in [
            "{ scale: { by: queue } }",
            "{ scale: { by: queue, min: 3, max: 2 } }",
            "{ count: 0..5, scale: { by: moon } }",
            "{ count: 0..5, scale: {} }",
        ] {
            assert_eq!(read(bad).1, 1, "{bad}");
        }
    }
}
