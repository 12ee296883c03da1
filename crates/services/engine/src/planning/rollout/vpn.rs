//! Refuses other edits in a run that changes the addresses of nodes in a VPN. Pure.
//!
//! All nodes move at once, and their former documents have addresses that no longer exist. So nothing could stop such an
//! edit, or take it back.

use muster_cloudinit::{Reload, Step, StepKind, Unit, WatchedFiles};
use muster_types::{NodeName, fold};

use crate::EngineError;
use crate::compile::{DesiredNode, Rendered};

/// Both are rendered for the same addresses. Firewalls of recipes admit the VPN, and revert by their own timer.
pub(super) fn has_other_edits(node: &DesiredNode, former: &Rendered, new: &Rendered) -> bool {
    let comparable = |step: Step| match step.kind {
        StepKind::File(file) if node.recipes.access.iter().any(|access| access.files.contains(&file.path)) => None,
        StepKind::Reload(reload) => {
            Some(StepKind::Reload(Reload { watched: Vec::new(), watching: WatchedFiles::default(), ..reload }))
        }
        StepKind::Unit(unit) => {
            Some(StepKind::Unit(Unit { watched: Vec::new(), watching: WatchedFiles::default(), ..unit }))
        }
        kind => Some(kind),
    };
    let steps = |rendered: &Rendered| -> Vec<StepKind> {
        rendered.document.steps.iter().cloned().filter_map(comparable).collect()
    };
    former.checks != new.checks || former.outside != new.outside || steps(former) != steps(new)
}

pub(crate) fn refusal(nodes: &[NodeName]) -> Option<EngineError> {
    (!nodes.is_empty()).then(|| EngineError::NodesRefuse {
        message: format!(
            "the change of the VPN reaches {} at once, so their other edits would have no rollout; nothing was changed",
            fold(nodes)
        ),
        hint: "apply `vpn` in a run of its own, or give these groups `rollout: false`".to_owned(),
    })
}
