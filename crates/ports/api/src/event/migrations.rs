//! Reads the events of earlier releases, which no migration can rewrite.

use super::OrderingProcess;

/// Reads `by` of an event `ordered` that a version before 0.4 has stored.
pub(crate) fn ordering_process(by: &str) -> Option<OrderingProcess> {
    let (pid, rest) = by.strip_prefix("process ")?.split_once(' ')?;
    let (_, command) = rest.strip_suffix(')')?.split_once('(')?;
    Some(OrderingProcess { pid: pid.parse().ok()?, command: command.to_owned() })
}
