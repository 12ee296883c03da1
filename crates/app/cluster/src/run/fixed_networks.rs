//! Finds edits of a provider's private network. It lasts as long as its cluster, so new machines would get the old one.

use muster_engine::EngineError;
use muster_pki::Secrets;
use muster_store::ClusterRecord;

use crate::context::Context;
use crate::open::Opened;
use crate::open::providers::{WantedProvider, recorded};

/// `opened` has the providers of the new file.
pub(super) async fn hazard(record: &ClusterRecord, opened: &Opened, context: &Context) -> Option<EngineError> {
    for WantedProvider { name, settings } in recorded(record) {
        let Ok(provider) = opened.providers.named(&name) else { continue };
        let Some(wanted) = provider.properties().private_network else { continue };
        // The edit may correct settings that no longer work, such as the address of a container engine.
        let Ok(former) = context.provider(&opened.name, &name, settings, &Secrets::default()).await else { continue };

        if former.properties().private_network.is_some_and(|network| network.id != wanted.id) {
            return Some(EngineError::Unsupported {
                message: format!("the network of `{name}` cannot change while the cluster {} exists", opened.name),
                hint: "restore its `subnet` and `uplink`, or first remove the cluster and its data with `muster down`"
                    .to_owned(),
            });
        }
    }
    None
}
