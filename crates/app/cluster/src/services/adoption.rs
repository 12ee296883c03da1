//! Adds units and OCF resources, which may be running already: all their nodes stop them before their first start.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_failover::Catalog;
use muster_failover::operator::Adoption;
use muster_types::fold_names;

use super::ServiceClient;

impl ServiceClient<'_> {
    /// Publishes a draft with these new services, as `replace_services` does.
    pub(super) async fn publish_added(
        &mut self,
        mut catalog: Catalog,
        added: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let Adoption { adopted, held } = catalog.adoption(added);
        adopted.iter().try_for_each(|name| self.require_answers(&catalog, name))?;
        set_paused(&mut catalog, &held, true);
        self.replace_services(catalog).await?;
        if held.is_empty() {
            return Ok(());
        }
        self.wait_until_confirmed(&adopted).await?;
        let mut catalog = self.draft()?;
        set_paused(&mut catalog, &held, false);
        self.publish_checked(catalog).await
    }

    fn require_answers(&self, catalog: &Catalog, name: &str) -> Result<(), Failure> {
        let silent = self.survey().silent_nodes_of(catalog, name);
        if silent.is_empty() {
            return Ok(());
        }
        let message = format!("cannot tell whether {name} is running already: no answer from {}", fold_names(silent));
        Err(Failure::new(
            message,
            "repair or stop these nodes, or leave them out of its `nodes`",
            ExitStatus::UNREACHABLE,
        ))
    }
}

fn set_paused(catalog: &mut Catalog, names: &BTreeSet<String>, is_paused: bool) {
    for (_, service) in catalog.services.iter_mut().filter(|(name, _)| names.contains(*name)) {
        (service.stopped, service.paused) = (is_paused, is_paused);
    }
}
