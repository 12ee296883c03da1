//! Starts, stops, restarts, moves and removes a service on request. A name stands for a service, all its copies, or one of them.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_failover::{Move, base_name};

use super::ServiceClient;

impl ServiceClient<'_> {
    pub async fn start(&mut self, name: &str) -> Result<(), Failure> {
        for entry in self.entries(name)? {
            if self.service(&entry)?.stopped || self.survey().running(&entry).is_none() {
                // With a new revision, nodes forget its failures.
                self.edit(&entry, |it, serial| (it.stopped, it.paused, it.revision) = (false, false, serial)).await?;
            }
            self.wait_for_group(&entry).await?;
        }
        Ok(())
    }

    pub async fn stop(&mut self, name: &str) -> Result<(), Failure> {
        let before = self.draft()?;
        self.edit(name, |service, _| (service.stopped, service.paused) = (true, false)).await?;
        let after = self.draft()?;
        for other in after.services.keys().filter(|other| before.stopped_by(other).is_none()) {
            if after.stopped_by(other).is_some_and(|cause| cause != other) {
                self.context.reporter.notice(&format!("service {other} stops with {name}"));
            }
        }
        self.wait_until_stopped(None).await
    }

    /// Copies restart one after the other.
    pub async fn restart(&mut self, name: &str) -> Result<(), Failure> {
        for entry in self.entries(name)? {
            self.edit(&entry, |service, serial| service.revision = serial).await?;
            self.wait_for_group(&entry).await?;
        }
        Ok(())
    }

    pub async fn relocate(&mut self, name: &str, node: &str) -> Result<(), Failure> {
        let explain = format!("`muster service explain {name}` lists the nodes that can run it");
        if !self.service(name)?.allowed.contains(node) {
            return Err(Failure::usage(format!("`{node}` is not among the nodes of service {name}"), explain));
        }
        self.edit(name, |service, serial| service.moved = Some(Move { to: node.to_owned(), serial })).await?;
        self.wait_for_group(name).await?;
        if self.survey().running(name) == Some(node) {
            return Ok(());
        }
        Err(Failure::new(format!("service {name} does not run on {node}"), explain, ExitStatus::FAILED))
    }

    pub async fn remove(&mut self, name: &str) -> Result<(), Failure> {
        if self.entries(name)?.iter().any(|entry| self.service(entry).is_ok_and(|service| service.from_file)) {
            let hint = format!("remove it there and run `muster up`, or stop it: `muster service stop {name}`");
            return Err(Failure::usage(format!("service {name} is defined in the cluster file"), hint));
        }
        self.refuse_in_maintenance(name)?;
        let mut catalog = self.draft()?;
        catalog.services.remove(name);
        self.replace_services(catalog).await
    }

    /// Applies to the whole group, and to all copies.
    pub async fn set_maintenance(&mut self, name: &str, is_on: bool) -> Result<(), Failure> {
        let (entries, mut catalog) = (self.entries(base_name(name))?, self.draft()?);
        let all: BTreeSet<String> =
            entries.iter().flat_map(|entry| catalog.group_of(entry)).map(|(name, _)| name.clone()).collect();
        for entry in &entries {
            let root = catalog.root_of(entry).to_owned();
            catalog.services.entry(root).and_modify(|service| service.maintenance = is_on);
        }
        self.publish_checked(catalog).await?;
        if is_on {
            let names = Vec::from_iter(all).join(", ");
            self.context.reporter.notice(&format!("In maintenance, without checks, restarts and failover: {names}"));
            return Ok(());
        }
        self.wait_until_running(&all, &all).await
    }

    pub(super) fn refuse_in_maintenance(&self, name: &str) -> Result<(), Failure> {
        if self.catalog.as_ref().is_some_and(|catalog| catalog.is_in_maintenance(name)) {
            let hint = format!("end that first: `muster service maintenance {name} off`");
            return Err(Failure::new(format!("service {name} is in maintenance"), hint, ExitStatus::FAILED));
        }
        Ok(())
    }

    async fn wait_for_group(&mut self, name: &str) -> Result<(), Failure> {
        let catalog = self.draft()?;
        if let Some(stopped) = catalog.stopped_by(name) {
            let message = format!("service {name} does not run, because {stopped} was stopped");
            return Err(Failure::new(
                message,
                format!("`muster service start {stopped}` starts it"),
                ExitStatus::FAILED,
            ));
        }
        let group = catalog.group_of(name).map(|(name, _)| name.clone()).collect();
        self.wait_until_running(&group, &BTreeSet::new()).await
    }
}
