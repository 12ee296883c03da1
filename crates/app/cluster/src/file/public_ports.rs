//! Keeps the current version from giving all users a port that a later, unapplied version has taken from them.

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_store::ClusterRecord;

use crate::context::Context;
use crate::versions::history::History;

/// Such a port stays published for the owner of the cluster. A version that cannot be read counts as having ended it.
pub(crate) fn withhold(current: &mut Compiled, record: &ClusterRecord, context: &Context) -> Result<(), Failure> {
    if current.publications().iter().all(|port| !port.anyone) {
        return Ok(());
    }

    let history = History::read(record, context)?;
    for version in history.index.versions.iter().filter(|version| version.number > history.index.current) {
        let later = history.compile(version.number, record, context).ok();
        for group in &mut current.spec.groups {
            let same = later.iter().flat_map(|later| &later.spec.groups).find(|it| it.prefix() == group.prefix());
            for port in &mut group.publish {
                let mut later_ports = same.iter().flat_map(|group| &group.publish);
                port.anyone &= later_ports.any(|later| later.anyone && later.target == port.target);
            }
        }
    }
    Ok(())
}
