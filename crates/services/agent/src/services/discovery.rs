//! Writes where services run into files of the node: `/etc/hosts`, targets for Prometheus, and configurations of `HAProxy`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use muster_failover::{Balancer, Catalog, Table};
use muster_stdx::{Section, write_whole};
use muster_sys::session::Session;
use serde_json::json;
use tokio::sync::watch::error::RecvError;
use tokio::time::timeout;

use super::blocking;
use super::commands::RUN_FOLDER;
use super::driver::Context;
use crate::exec::{Account, Process, exit_code};
use crate::node::Node;

const HOSTS: Section<'_> = Section { begin: "# muster-services: begin", end: "# muster-services: end" };
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The files are also checked at this interval, since others write `/etc/hosts`, too.
const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) struct Known {
    pub(super) catalog: Arc<Catalog>,
    pub(super) table: Arc<Table>,
}

pub(super) async fn follow(mut context: Context) -> Result<(), RecvError> {
    loop {
        let (known, node) = (context.known.borrow_and_update().clone(), Arc::clone(&context.services.node));
        // After a restart, the files stay as they are until the voters have answered.
        if known.table.version != (0, 0) || known.catalog.services.is_empty() {
            let written = blocking(move || known.write(&node)).await;
            for command in
                written.inspect_err(|error| tracing::warn!(%error, "cannot publish services")).unwrap_or_default()
            {
                if let Err(error) = reload(&command).await {
                    tracing::warn!(command, %error, "cannot reload a load balancer");
                }
            }
        }
        timeout(INTERVAL, context.known.changed()).await.unwrap_or(Ok(()))?;
    }
}

impl Known {
    /// The floating address of a service, or that of the node on which it is ready.
    fn address(&self, service: &str) -> Option<IpAddr> {
        let floating = self.catalog.services.get(service)?.definition.program.address;
        let assignment = self.table.assigned.get(service).filter(|assignment| assignment.ready);
        floating.map(IpAddr::from).or_else(|| Some(self.catalog.nodes.get(&assignment?.node)?.address))
    }

    /// Returns the commands that reload the changed configurations.
    fn write(&self, node: &Node) -> io::Result<Vec<String>> {
        let within = |path: &str| node.root.join(path.trim_start_matches('/'));
        let (mut hosts, mut targets, mut reloads) = (Vec::new(), Vec::new(), Vec::new());
        for (name, service) in &self.catalog.services {
            let address = self.address(name);
            hosts.extend(address.map(|address| format!("{address} {name}.service\n")));
            targets.extend(address.zip(service.definition.metrics_port).map(|target| {
                json!({"targets": [SocketAddr::from(target)], "labels": {"service": name, "cluster": node.cluster}})
            }));
            let balancer =
                service.definition.balancer.as_ref().filter(|_| service.balancers.contains(node.name.as_str()));
            if let Some(balancer) = balancer {
                match update(&within(&balancer.file), &haproxy(name, balancer, address)) {
                    Ok(is_changed) => reloads.extend(balancer.reload.clone().filter(|_| is_changed)),
                    Err(error) => tracing::warn!(%error, "cannot configure a load balancer"),
                }
            }
        }
        HOSTS.keep(&within("/etc/hosts"), &hosts.concat(), "")?;
        update(&within(RUN_FOLDER).join("targets.json"), &format!("{:#}\n", json!(targets)))?;
        Ok(reloads)
    }
}

fn haproxy(service: &str, balancer: &Balancer, address: Option<IpAddr>) -> String {
    let server =
        address.map(|address| format!("    server {service} {address}:{}\n", balancer.port)).unwrap_or_default();
    format!("# Written by muster.\nlisten {service}\n    mode tcp\n    bind :{}\n{server}", balancer.listen)
}

/// Returns whether the file has changed.
fn update(path: &Path, text: &str) -> io::Result<bool> {
    if fs_err::read_to_string(path).is_ok_and(|found| found == text) {
        return Ok(false);
    }
    path.parent().map_or(Ok(()), fs_err::create_dir_all)?;
    write_whole(path, text.as_bytes(), 0o644)?;
    Ok(true)
}

async fn reload(script: &str) -> io::Result<()> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script]).env_clear().envs(Account::own().environment());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let process = Process::start(Session::default(), command).map_err(io::Error::other)?;
    match exit_code(timeout(RELOAD_TIMEOUT, process.ended()).await??) {
        0 => Ok(()),
        code => Err(io::Error::other(format!("exit code {code}"))),
    }
}
