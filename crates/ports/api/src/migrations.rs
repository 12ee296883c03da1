//! Reads stored data of earlier releases that no migration can rewrite.

use crate::OrderingProcess;

/// Reads `by` of an event `ordered` that a version before 0.4 has stored. Events never change.
pub(crate) fn ordering_process(by: &str) -> Option<OrderingProcess> {
    let (pid, rest) = by.strip_prefix("process ")?.split_once(' ')?;
    let (_, command) = rest.strip_suffix(')')?.split_once('(')?;
    Some(OrderingProcess { pid: pid.parse().ok()?, command: command.to_owned() })
}

/// Reads the path of what remains on a host from the output of a removal script that a version before 0.4 has stored there.
pub fn remaining_path(text: &str) -> Option<&str> {
    Some(text.split_once(": ")?.0)
}
