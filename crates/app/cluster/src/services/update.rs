//! Adds, updates and removes services in the catalog. An update that fails is rolled back.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::compile::Compiled;
use muster_failover::operator::{Edited, Edits};
use muster_failover::{Catalog, Definition, LOG_MARK, Service, base_name, check_together};

use super::ServiceClient;

/// How many lines of a failed program are quoted.
const QUOTED_LINES: usize = 20;

impl ServiceClient<'_> {
    /// Carries out the planned edits, and no others. Updates happen one after the other, and end at the first failure.
    pub(super) async fn apply(&mut self, compiled: &Compiled, edits: Edits) -> Result<(), Failure> {
        // With its last services, a file may lose the settings by which voters are chosen.
        let removes_all = edits.values().all(Option::is_none)
            && self.draft().is_ok_and(|catalog| catalog.services.keys().eq(edits.keys()));
        if !removes_all {
            self.refresh(compiled).await?;
        }
        let (mut catalog, nodes) = (self.draft()?, self.nodes(compiled));
        let Edited { added, updates } = catalog.take_edits(&edits);
        for (name, service) in &mut catalog.services {
            let Some(Some(definition)) = edits.get(name) else { continue };
            self.check(name, definition)?;
            nodes.place(name, service);
            self.require_unused(name, definition.program.address, &service.allowed).await?;
        }
        self.publish_added(catalog, &added).await?;
        for (name, definition) in updates {
            self.update(&name, definition).await?;
        }
        let all = self.draft()?.services.into_iter().filter(|(_, service)| service.from_file);
        self.wait_until_running(&all.map(|(name, _)| name).collect(), &added).await?;
        for problem in self.balancer_problems(None) {
            self.context.reporter.warning(&problem.clone());
        }
        self.wait_until_stopped(None).await
    }

    /// Announcing the address of another machine would cut that machine off.
    async fn require_unused(
        &mut self,
        name: &str,
        address: Option<Ipv4Addr>,
        nodes: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let is_ours = self.draft()?.services.values().any(|service| {
            service.previous.iter().chain([&service.definition]).any(|known| known.program.address == address)
        });
        let Some(address) = address.filter(|_| !is_ours) else { return Ok(()) };
        let Some(owner) = self.probe(address, nodes).await else { return Ok(()) };
        let message = format!("the address {address} of service {name} is in use by the machine {owner}");
        Err(Failure::usage(message, "choose an unused address, or remove it from that machine first"))
    }

    /// Publishes a draft after the services that it lacks have stopped: one that it adds may be the same under another name.
    pub(super) async fn replace_services(&mut self, catalog: Catalog) -> Result<(), Failure> {
        check_rules(&catalog)?;
        let removed = self.draft()?.services.into_keys().filter(|name| !catalog.services.contains_key(name)).collect();
        self.pause(removed).await?;
        self.publish_checked(catalog).await
    }

    /// Adds a service that is not in the file.
    pub async fn add(&mut self, compiled: &Compiled, name: &str, definition: Definition) -> Result<(), Failure> {
        let nodes = self.nodes(compiled);
        nodes.check(name, &definition)?;
        self.check(name, &definition)?;
        self.refresh(compiled).await?;
        let mut catalog = self.draft()?;
        let has_copies = catalog.entries_of(name).any(|entry| entry != name);
        let service =
            catalog.services.entry(name.to_owned()).or_insert(Service::new(definition.clone(), catalog.serial));
        if has_copies || service.definition != definition {
            let hint = format!("choose another name, or remove it first: `muster service rm {name}`");
            return Err(Failure::usage(format!("there is already another service `{name}`"), hint));
        }
        nodes.place(name, service);
        self.require_unused(name, definition.program.address, &service.allowed).await?;
        self.publish_checked(catalog).await?;
        let names = BTreeSet::from([name.to_owned()]);
        self.wait_until_running(&names, &names).await
    }

    /// A copy of the catalog with the next serial, to be changed and published.
    pub fn draft(&self) -> Result<Catalog, Failure> {
        self.require_majority()?;
        let none =
            || Failure::usage("the cluster has no services", "add one to its file, or with `muster service add`");
        Ok(Catalog { serial: self.next_serial(), ..self.catalog.clone().ok_or_else(none)? })
    }

    /// Publishes a draft, if it differs and its services do not contradict each other.
    pub async fn publish_checked(&mut self, catalog: Catalog) -> Result<(), Failure> {
        check_rules(&catalog)?;
        let unchanged = Catalog { serial: self.survey().serial(), ..catalog.clone() };
        if self.catalog.as_ref() == Some(&unchanged) {
            return self.publish(unchanged).await;
        }
        self.wait_for_voters(&BTreeSet::new()).await;
        self.publish(catalog).await
    }

    pub(super) async fn update(&mut self, name: &str, definition: Definition) -> Result<(), Failure> {
        let names = BTreeSet::from([name.to_owned()]);
        self.edit(name, |service, serial| {
            let old = std::mem::replace(&mut service.definition, definition.clone());
            // After an interrupted update, the last healthy definition is the one before that.
            service.previous.get_or_insert(old);
            service.revision = serial;
        })
        .await?;
        let Err(failure) = self.wait_until_running(&names, &names).await else {
            return self.edit(name, |service, _| service.previous = None).await;
        };
        self.quote_output(name).await;
        // The former program would read the same files, which only a revert of the nodes takes back.
        if self.service(name)?.healthy_program().differs_only_in_files(&definition.program) {
            let message = format!("{name} fails with its new files: {}", failure.message());
            let hint = "correct them and run `muster up` again, or run `muster rollback`";
            return Err(Failure::new(message, hint, ExitStatus::FAILED));
        }
        self.context.reporter.notice(&format!("{}; rolling back", failure.message()));
        self.roll_back(name).await?;
        let hint = format!("`muster service logs {name}` shows its output; correct the file and run `muster up` again");
        Err(Failure::new(format!("the update of {name} failed and was rolled back"), hint, ExitStatus::FAILED))
    }

    /// Shows the last lines that a service has written on a node on which it has failed.
    async fn quote_output(&mut self, name: &str) {
        let node = self.survey().failure(name).and_then(|(_, nodes)| nodes.first().map(|node| (*node).to_owned()));
        let Some(node) = node else { return };
        let log = self.logs(base_name(name)).await.remove(&node).unwrap_or_default();
        for line in last_output(&log) {
            self.context.reporter.notice(&format!("{node}: {line}"));
        }
    }

    /// Restores the previous program of a service, and then of those of its copies that have the new one.
    async fn roll_back(&mut self, name: &str) -> Result<(), Failure> {
        let catalog = self.draft()?;
        let healthy = self.service(name)?.healthy_program().clone();
        for entry in catalog.rollback_order(name) {
            self.edit(entry, |service, serial| {
                (service.definition.program, service.previous, service.revision) = (healthy.clone(), None, serial);
            })
            .await?;
            self.wait_until_running(&BTreeSet::from([entry.to_owned()]), &BTreeSet::new()).await?;
        }
        Ok(())
    }

    /// Changes a service or all its copies, and publishes that. `change` gets the serial of the new catalog.
    pub(super) async fn edit(&mut self, name: &str, change: impl Fn(&mut Service, u64) + Send) -> Result<(), Failure> {
        let (entries, mut catalog) = (self.entries(name)?, self.draft()?);
        for entry in entries {
            self.refuse_in_maintenance(&entry)?;
            catalog.services.entry(entry).and_modify(|service| change(service, catalog.serial));
        }
        self.publish_checked(catalog).await
    }

    /// The service with this name, or its copies.
    pub fn entries(&self, name: &str) -> Result<Vec<String>, Failure> {
        let entries: Vec<String> = self.catalog.iter().flat_map(|catalog| catalog.entries_of(name)).cloned().collect();
        if entries.is_empty() {
            self.service(name)?;
        }
        Ok(entries)
    }

    pub fn service(&self, name: &str) -> Result<&Service, Failure> {
        self.catalog.as_ref().and_then(|catalog| catalog.services.get(name)).ok_or_else(|| {
            let names: Vec<&str> =
                self.catalog.iter().flat_map(|catalog| catalog.services.keys()).map(String::as_str).collect();
            let hint = if names.is_empty() {
                "the cluster has none".to_owned()
            } else {
                format!("services: {}", names.join(", "))
            };
            Failure::usage(format!("there is no service `{name}`"), hint)
        })
    }
}

fn check_rules(catalog: &Catalog) -> Result<(), Failure> {
    let all = catalog.services.iter().map(|(name, service)| (base_name(name), &service.definition)).collect();
    let Some((name, message)) = check_together(&all).pop() else { return Ok(()) };
    Err(Failure::usage(message, format!("change or remove the service {name} first")))
}

/// The end of the last output between the marks of the agent.
fn last_output(log: &str) -> Vec<&str> {
    let is_mark = |line: &&str| line.starts_with(LOG_MARK);
    let lines = log.lines().rev().skip_while(is_mark).take_while(|line| !is_mark(line));
    let mut lines: Vec<&str> = lines.take(QUOTED_LINES).collect();
    lines.reverse();
    lines
}
