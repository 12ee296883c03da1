//! Rejects tasks that need features which this kind of queue does not support.

use muster_queue_port::QueueError;
use muster_task::{Failure, Resources, TaskSpec};

use crate::KIND;

pub(crate) fn check(spec: &TaskSpec) -> Result<(), QueueError> {
    // All fields are listed, so that new fields of a task must be considered here.
    let TaskSpec {
        command: _,
        name: _,
        container: _,
        batch: _,
        env: _,
        env_only: _,
        directory: _,
        submitted_from: _,
        files: _,
        inputs: _,
        outputs: _,
        output_bytes_max: _,
        timeout_ms: _,
        keep_ms: _,
        item_indexes: _,
        max_failures: _,
        needs,
        labels,
        queue,
        priority,
        items,
        after,
        group,
        not_before,
        deadline,
        retry,
        limit,
        unique,
    } = spec;
    let asked = [
        ("an array (`items`)", items.is_some()),
        ("a dependency (`after`)", !after.is_empty()),
        ("a group", group.is_some()),
        ("selecting workers by resources (`needs`)", *needs != Resources::default()),
        ("selecting workers by labels", !labels.is_empty()),
        ("a queue with another name", !queue.is_default()),
        ("a priority", *priority != 0),
        ("a start time (`not_before`)", not_before.is_some()),
        ("a deadline", deadline.is_some()),
        ("a retry rule for lost workers", retry.iter().any(|rule| rule.on == Failure::Lost)),
        ("a limit", limit.is_some()),
        ("a unique key", unique.is_some()),
    ];
    match asked.iter().find(|(_, is_asked)| *is_asked) {
        Some((feature, _)) => Err(QueueError::Unsupported { feature, queue: KIND }),
        None => spec.check().map_err(|error| QueueError::Refused(error.into())),
    }
}
