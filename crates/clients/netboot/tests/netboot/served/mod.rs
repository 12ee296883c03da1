//! Runs the service in a network of its own, with the test's thread in that of the machines.

mod addresses;
mod control;
mod explanations;
mod files;
mod load;
mod managers;
mod orders;

use std::process::Command;
use std::time::Duration;

use muster_netboot::{
    BootConfig, BootError, BootService, BootStatus, Explanation, LOADERS, MachineStatus, Stage, explain, files_folder,
    routes,
};
use muster_testkit::pxe::{Link, Machine, SERVER, tool};
use muster_testkit::{Inside, Network, PATIENCE, wait_for};
use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::{PORT, mac_of};

const ONE: Machine = Machine(1);
const TWO: Machine = Machine(2);

/// A service whose threads are in a network.
struct Host {
    service: BootService,
    runtime: Runtime,
    network: Network,
    folder: TempDir,
}

struct World {
    host: Host,
    machines: Network,
    _inside: Inside,
}

/// Each file has its own content, of about 100 kB.
fn content(name: &str) -> Vec<u8> {
    (0..8000).flat_map(|number| format!("{name}{number}").into_bytes()).collect()
}

fn url(path: &str) -> String {
    format!("http://{SERVER}:{PORT}{path}")
}

fn call(from: Machine, method: &str, path: &str, content: &[u8]) -> (u16, String) {
    let mut body = Vec::new();
    let status = from.http(method, &url(path), content, &mut body).unwrap();
    (status, String::from_utf8(body).unwrap())
}

fn report(machine: Machine, boot_id: &str, stage: Stage) -> u16 {
    let report = json!({ "boot_id": boot_id, "stage": stage }).to_string();
    call(machine, "POST", &routes::report(mac_of(machine)), report.as_bytes()).0
}

fn fetch(machine: Machine, name: &str) -> std::io::Result<Vec<u8>> {
    let mut file = Vec::new();
    machine.tftp(name, 1, &mut file).map(|()| file)
}

/// Runs a real client, which must succeed.
fn output(program: &str, arguments: &[&str]) -> Vec<u8> {
    let output = Command::new(tool(program)).args(arguments).env("no_proxy", "*").output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

impl Host {
    fn start(network: Network, folder: TempDir) -> Self {
        let inside = network.enter();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let service = runtime.block_on(BootService::start(folder.path())).unwrap();
        drop(inside);
        Self { service, runtime, network, folder }
    }

    fn new(network: Network) -> Self {
        let host = Self::start(network, tempfile::tempdir().unwrap());
        for name in LOADERS.into_iter().chain(["vmlinuz", "initrd", "extra"]) {
            host.put(name, &content(name));
        }
        host
    }

    fn put(&self, name: &str, content: &[u8]) {
        fs_err::write(files_folder(self.folder.path()).join(name), content).unwrap();
    }

    fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let _inside = self.network.enter();
        self.runtime.block_on(work)
    }

    fn apply(&self, config: &BootConfig) -> Result<(), BootError> {
        self.run(self.service.apply(config.clone()))
    }

    /// Ends all tasks without `stop`, and loses the status, which is written without a sync.
    fn crash_and_start(self) -> Self {
        let Self { service, runtime, network, folder } = self;
        drop((runtime, service));
        fs_err::write(folder.path().join("status.json"), "").unwrap();
        Self::start(network, folder)
    }

    fn until(&self, what: &str, holds: impl Fn(&BootStatus) -> bool) -> BootStatus {
        wait_for(what, PATIENCE, || Some(self.service.status()).filter(&holds))
    }
}

impl World {
    /// The cable is plugged in afterwards, which spares the wait for other servers.
    fn new(config: &BootConfig) -> Self {
        let Link { server, machines } = Link::new(u8::try_from(config.machines.len()).unwrap().max(8));
        let mut host = Host::new(server);
        host.apply(config).unwrap();
        let link = Link { server: host.network, machines };
        link.plug_in();
        host.network = link.server;
        Self { host, _inside: link.machines.enter(), machines: link.machines }
    }

    fn of(&self, machine: Machine) -> MachineStatus {
        self.host.service.status().machines[&mac_of(machine)].clone()
    }

    /// The service notes a transfer after the client has its last byte.
    fn reaches(&self, machine: Machine, stage: Stage) {
        self.host.until(&stage.to_string(), |status| status.machines[&mac_of(machine)].stage == Some(stage));
    }

    /// The explanation if nothing more happens for some minutes, after the machine was turned on a minute ago.
    fn explain_after(&self, machine: Machine, minutes: u64) -> Explanation {
        let mut status = self.host.service.status();
        status.serving.as_mut().unwrap().has_link = true;
        status.time += Duration::from_mins(minutes);
        explain(&status, mac_of(machine), Duration::from_mins(minutes + 1), &self.host.service.config().unwrap())
    }
}
