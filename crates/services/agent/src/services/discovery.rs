//! Writes where services run into files of the node: `/etc/hosts`, targets and states for Prometheus, and configurations of `HAProxy`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_failover::{Balancer, Catalog, Table, base_name};
use muster_program::Program;
use muster_stdx::Section;
use serde_json::json;
use tokio::sync::watch::error::RecvError;
use tokio::time::timeout;

use super::commands::RUN_FOLDER;
use super::driver::Context;
use super::unit::keep;
use super::{Services, blocking};
use crate::apply::Generated;
use crate::exec::Account;
use crate::node::Node;
use crate::resources::addresses::interfaces;

const HOSTS: Section<'_> = Section { begin: "# muster-services: begin", end: "# muster-services: end" };
const HEADER: &str = "# Written by muster.\n";
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The files are also checked at this interval, since others write `/etc/hosts`, too.
const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Known {
    pub(super) catalog: Arc<Catalog>,
    pub(super) table: Arc<Table>,
    /// False once the last service has left the catalog, and has stopped.
    pub(super) is_needed: bool,
    /// Floating addresses at other sites of a VPN, to which this node has no route.
    pub(super) distant: BTreeSet<Ipv4Addr>,
}

/// The result of writing the configurations of load balancers, by service.
#[derive(Default)]
struct Written {
    /// The commands that load the changed ones.
    reloads: BTreeMap<String, String>,
    problems: BTreeMap<String, String>,
}

pub(super) async fn follow(mut context: Context) -> Result<(), RecvError> {
    let mut last = Arc::clone(&context.known.borrow().catalog);
    let mut failed = BTreeSet::new();
    let mut unused = Vec::new();
    loop {
        let mut known = context.known.borrow_and_update().clone();
        known.distant = distant_addresses(&context.services.node, &known.catalog).await;
        let services = Arc::clone(&context.services);
        // After a restart, the files stay as they are until the voters have answered.
        if known.table.version != (0, 0) || known.catalog.services.is_empty() {
            let before = std::mem::replace(&mut last, Arc::clone(&known.catalog));
            let again = std::mem::take(&mut failed);
            unused.extend(balancers(&before, &services.node).into_values().cloned());
            let written = blocking(move || {
                known
                    .write_names(&services.node)
                    .unwrap_or_else(|error| tracing::warn!(%error, "cannot publish services"));
                io::Result::Ok(known.write_balancers(&services, &before, &again))
            });
            let Written { reloads, mut problems } = written.await.unwrap_or_default();
            for (service, command) in reloads {
                if let Err(error) = reload(&command).await {
                    tracing::warn!(command, %error, "cannot reload a load balancer");
                    problems.insert(service.clone(), format!("`{command}` failed: {error}"));
                    failed.insert(service);
                }
            }
            *context.services.balancer_problems.lock() = problems;
            unused = release_files(&context.services, &last, unused).await;
        }
        timeout(INTERVAL, context.known.changed()).await.unwrap_or(Ok(()))?;
    }
}

/// Sites may have equal subnets, so a near address also needs a direct path to one of the service's nodes.
async fn distant_addresses(node: &Node, catalog: &Catalog) -> BTreeSet<Ipv4Addr> {
    let elsewhere = catalog.services.values().filter(|service| !service.allowed.contains(node.name.as_str()));
    let mut floating: Vec<_> = elsewhere.filter_map(|it| Some((it.definition.program.address?, it))).collect();
    floating.retain(|(address, _)| address.is_private());
    if floating.is_empty() || node.tunnel_address.lock().is_none() {
        return BTreeSet::new();
    }

    let tunnel = muster_wireguard::Folder::of_agent(&node.state_dir).status().await.ok();
    let is_direct = |other: &String| match (&tunnel, catalog.nodes.get(other).map(|entry| entry.address)) {
        (Some(tunnel), Some(IpAddr::V4(address))) => tunnel.is_connected_to(address),
        _ => true,
    };
    let interfaces = interfaces();
    floating.retain(|(address, service)| {
        !interfaces.iter().any(|own| own.subnet().contains(&IpAddr::V4(*address)))
            || !service.allowed.iter().any(is_direct)
    });
    floating.into_iter().map(|(address, _)| address).collect()
}

/// Treats the files that these load balancers no longer use like files that have left the node's document. Returns those
/// that have to be tried again.
async fn release_files(services: &Services, catalog: &Catalog, mut unused: Vec<Balancer>) -> Vec<Balancer> {
    let applier = &services.applier;
    for balancer in balancers(catalog, &services.node).into_values() {
        unused.retain(|old| old.file != balancer.file);
        applier.set_generated(&balancer.file, Generated::Used).await;
    }

    let mut left = Vec::new();
    for balancer in unused {
        let path = within(&services.node, &balancer.file);
        if !fs_err::read_to_string(&path).is_ok_and(|found| found.starts_with(HEADER)) {
            continue;
        }
        if !applier.set_generated(&balancer.file, Generated::Unused).await {
            left.push(balancer);
        } else if let Some(command) = balancer.reload.as_ref().filter(|_| !path.exists())
            && reload(command).await.is_err()
        {
            // `HAProxy` may be started with the name of the file.
            if let Err(error) = keep_own(services, &balancer.file, HEADER).and(reload(command).await) {
                tracing::warn!(command, %error, "cannot reload a load balancer");
            }
            applier.set_generated(&balancer.file, Generated::Kept("the load balancer's reload fails without it")).await;
        }
    }
    left
}

impl Known {
    /// The floating address of a service, or that of the node on which it is ready.
    fn address(&self, service: &str) -> Option<IpAddr> {
        let floating = self
            .catalog
            .services
            .get(service)?
            .definition
            .program
            .address
            .filter(|address| !self.distant.contains(address));
        let assignment = self.table.assigned.get(service).filter(|assignment| assignment.ready);
        floating.map(IpAddr::from).or_else(|| Some(self.catalog.nodes.get(&assignment?.node)?.address))
    }

    /// For each service or copy that should run, whether it is ready.
    fn readiness(&self) -> BTreeMap<&str, bool> {
        let wanted = self.catalog.services.iter().filter(|(_, service)| !service.stopped && !service.maintenance);
        let is_ready = |name: &String| self.table.assigned.get(name).is_some_and(|assignment| assignment.ready);
        wanted.map(|(name, _)| (name.as_str(), is_ready(name))).collect()
    }

    fn write_names(&self, node: &Node) -> io::Result<()> {
        let (mut hosts, mut targets) = (Vec::new(), Vec::new());
        for (entry, service) in &self.catalog.services {
            let (name, address) = (base_name(entry), self.address(entry));
            hosts.extend(address.map(|address| format!("{address} {name}.service\n")));
            targets.extend(address.zip(service.definition.metrics_port).map(|target| {
                json!({"targets": [SocketAddr::from(target)], "labels": {"service": name, "cluster": node.cluster}})
            }));
        }
        HOSTS.keep(&within(node, "/etc/hosts"), &hosts.concat(), "")?;
        keep(&within(node, RUN_FOLDER).join("hosts.d/services"), &hosts.concat())?;
        keep(&within(node, RUN_FOLDER).join("ready.json"), &format!("{:#}\n", json!(self.readiness())))?;
        keep(&within(node, RUN_FOLDER).join("targets.json"), &format!("{:#}\n", json!(targets))).map(drop)
    }

    /// `before`: the catalog of the last call. `again`: the services whose last reload has failed.
    fn write_balancers(&self, services: &Services, before: &Catalog, again: &BTreeSet<String>) -> Written {
        let node = &services.node;
        let (wanted, mut written) = (balancers(&self.catalog, node), Written::default());
        let unused =
            balancers(before, node).into_iter().filter(|(_, old)| wanted.values().all(|new| new.file != old.file));
        // The file may have to stay, but it must no longer forward anything.
        let emptied = unused.map(|(name, old)| (name, old, HEADER.to_owned()));
        for (name, balancer, text) in
            emptied.chain(wanted.iter().map(|(name, new)| (*name, *new, self.haproxy(name, new))))
        {
            match keep_own(services, &balancer.file, &text) {
                Ok(false) if !again.contains(name) => {}
                Ok(_) => written.reloads.extend(balancer.reload.clone().map(|command| (name.to_owned(), command))),
                Err(error) => drop(written.problems.insert(name.to_owned(), error.to_string())),
            }
        }
        written
    }

    fn haproxy(&self, service: &str, balancer: &Balancer) -> String {
        let mut text = format!("{HEADER}listen {service}\n    mode tcp\n    bind :{}\n", balancer.listen);
        if !self.catalog.services.contains_key(service) {
            // Until a copy that has stopped is removed here, its connections go to another one.
            text.push_str("    balance roundrobin\n    retries 3\n    option redispatch 1\n");
        }
        for (entry, address) in self.catalog.entries_of(service).filter_map(|entry| Some((entry, self.address(entry)?)))
        {
            writeln!(text, "    server {} {}", entry.replace('@', "."), SocketAddr::new(address, balancer.port)).ok();
        }
        text
    }
}

fn within(node: &Node, path: &str) -> PathBuf {
    node.root.join(path.trim_start_matches('/'))
}

/// Like `keep`, but refuses a file with somebody else's settings.
fn keep_own(services: &Services, file: &str, text: &str) -> io::Result<bool> {
    let path = &within(&services.node, file);
    let is_setting = |line: &str| line.trim_start().starts_with(|first| first != '#');
    match fs_err::read_to_string(path) {
        Ok(found) if !found.starts_with(HEADER) && found.lines().any(is_setting) => Err(io::Error::other(format!(
            "{} was not written by muster; move it away, or set `balancer.file`",
            path.display()
        ))),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(found) if found == text => Ok(false),
        found => {
            services.applier.record_generated(file, text, found.is_ok_and(|found| found.starts_with(HEADER)));
            keep(path, text)
        }
    }
}

/// The configurations that this node writes, by service.
fn balancers<'c>(catalog: &'c Catalog, node: &Node) -> BTreeMap<&'c str, &'c Balancer> {
    let own = catalog.services.iter().filter(|(_, service)| service.balancers.contains(node.name.as_str()));
    own.filter_map(|(name, service)| Some((base_name(name), service.definition.balancer.as_ref()?))).collect()
}

async fn reload(script: &str) -> io::Result<()> {
    let mut command = muster_program::command("/bin/sh", &["-c", script]);
    command.envs(Account::own().environment());
    match Program::new(command, RELOAD_TIMEOUT).without_output().leaving_background().run().await?.code() {
        0 => Ok(()),
        code => Err(io::Error::other(format!("exit code {code}"))),
    }
}
