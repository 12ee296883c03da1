//! Gives a node that reverts its former certificates.

use muster_api::certificates::CertificateDefinition;
use muster_stdx::chain;
use muster_store::NodeRecord;

use crate::EngineConfig;
use crate::certificates::Occasion;
use crate::planning::rollout::RolloutPlan;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// The former configuration needs the former files, while the edited one may still use the new entries.
    BeforeRevert,
    AfterRevert,
}

/// An entry that has moved to another CA or use stays so, since that has ended the access which the former one gave.
#[expect(clippy::disallowed_methods, reason = "a step of an approved run")]
pub(super) async fn take_back(
    config: &EngineConfig,
    rollout: &RolloutPlan,
    record: &NodeRecord,
    moment: Moment,
) -> Result<(), String> {
    let node = &record.name;
    let may_be_refused = rollout.edits.get(node).is_some_and(|edit| edit.obstacle.is_some());
    let former = rollout.former.get(node).and_then(|former| former.certificates.as_ref());
    let former = former.filter(|_| moment == Moment::AfterRevert || !may_be_refused);
    let (Some(certificates), Some(former), Some(&address)) =
        (config.links.certificates(), former, record.addresses.first())
    else {
        return Ok(());
    };
    let Some(declared) = certificates.of(node).map_err(|error| chain(&error))? else { return Ok(()) };

    let restored = |current: &CertificateDefinition| match former
        .iter()
        .find(|old| old.name == current.name || old.path == current.path)
    {
        Some(old) if (&old.name, &old.ca, old.usage) == (&current.name, &current.ca, current.usage) => {
            Some(old.clone())
        }
        None if moment == Moment::AfterRevert => None,
        Some(_) | None => Some(current.clone()),
    };
    let wanted: Vec<CertificateDefinition> = declared.definitions.iter().filter_map(restored).collect();
    if wanted.is_empty() && declared.definitions.is_empty()
        || wanted == declared.definitions && moment == Moment::BeforeRevert
    {
        return Ok(());
    }
    certificates.declare(node, &record.token, &wanted).map_err(|error| chain(&error))?;
    let link = config.links.node(node, address);
    certificates.update(&*link, node, Occasion::Command).await.map(drop).map_err(|error| chain(&error))
}
