//! Runs the real program against a cloud whose servers are machines in network namespaces.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use muster_testkit::{Boot, CloudMachines, Inside, Output, Sandbox, count, program, python, stripped};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::server::{TestServer, project, text};

const SERVICES: [&str; 6] =
    ["keystone==30.*", "nova==34.*", "neutron==29.*", "glance==33.*", "cinder==29.*", "openstack-placement==16.*"];
/// The image of all machines, if the test has added it.
pub(crate) const IMAGE: &str = "with-agent";

/// Asks the real services with their own client library.
const INSPECT: &str = "
import json, sys, openstack
cloud = openstack.connect(auth_url=sys.argv[1], username='member', password='member-password', project_name='research',
    user_domain_id='default', project_domain_id='default', load_yaml_config=False, load_envvars=False)
print(json.dumps({
    'project': cloud.current_project_id,
    'servers': len(list(cloud.compute.servers())),
    'ports': sum(not port.device_owner.startswith('network:') for port in cloud.network.ports()),
    'floatingips': len(list(cloud.network.ips())),
    'volumes': len(list(cloud.block_storage.volumes())),
    'security_groups': sum(group.name != 'default' for group in cloud.network.security_groups()),
}))";

pub(crate) struct Site {
    pub(crate) sandbox: Sandbox,
    pub(crate) auth_url: String,
    backend: Backend,
    _inside: Inside,
}

struct Backend {
    api: Api,
    hypervisor: Option<JoinHandle<()>>,
}

enum Api {
    Recorded { server: Arc<TestServer>, _runtime: Runtime },
    Real { launcher: Child, python: PathBuf, folder: TempDir },
}

pub(crate) fn program() -> PathBuf {
    stripped(program!(), env!("CARGO_TARGET_TMPDIR"))
}

impl Site {
    /// Uses the test server in normal runs, and the real services in a soak test.
    pub(crate) fn start(machines: CloudMachines) -> Self {
        let python = count(false, true).then(|| python(env!("CARGO_TARGET_TMPDIR"), "openstack-34", &SERVICES));
        let inside = machines.enter();
        let (auth_url, backend) = match python {
            Some(python) => Backend::real(python, machines),
            None => Backend::recorded(machines),
        };
        Self { sandbox: Sandbox::new(program()), auth_url, backend, _inside: inside }
    }

    pub(crate) fn muster(&self, line: &str) -> Output {
        self.sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(Duration::from_mins(10))
    }

    pub(crate) fn project(&self) -> String {
        text(&self.inspect()["project"]).to_owned()
    }

    /// The numbers of servers, ports, floating IPs, volumes and security groups, according to the cloud.
    pub(crate) fn counts(&self) -> [u64; 5] {
        let found = self.inspect();
        ["servers", "ports", "floatingips", "volumes", "security_groups"].map(|kind| found[kind].as_u64().unwrap_or(0))
    }

    fn inspect(&self) -> Value {
        match &self.backend.api {
            Api::Recorded { server, .. } => {
                let kinds = server.state().leftovers();
                let counts = kinds.chunk_by(|a, b| a == b).map(|same| (same[0].as_str(), Value::from(same.len())));
                counts.chain([("project", project().into())]).collect()
            }
            Api::Real { python, .. } => {
                let output = Command::new(python).env_clear().args(["-c", INSPECT, &self.auth_url]).output().unwrap();
                serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
            }
        }
    }
}

impl Backend {
    fn recorded(machines: CloudMachines) -> (String, Self) {
        let (server, runtime) = (TestServer::new(), Runtime::new().unwrap());
        let (sender, events) = mpsc::channel();
        server.state().hypervisor = Some(sender);
        server.state().delay = Duration::from_millis(100);
        let auth_url = Arc::clone(&server).listen(&runtime);
        (auth_url, Self::new(Api::Recorded { server, _runtime: runtime }, machines, events.into_iter()))
    }

    fn real(python: PathBuf, machines: CloudMachines) -> (String, Self) {
        // The logs are kept if the test fails.
        let folder = tempfile::Builder::new().prefix("muster-openstack-").disable_cleanup(true).tempdir().unwrap();
        let mut command = Command::new(&python);
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/openstack/services.py")).arg(folder.path());
        command.args(["10.92.1.0/24", "10.91.1.0/24"]).env_clear().env("HOME", folder.path());
        let mut launcher = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(launcher.stdout.take().unwrap()).lines();
        let mut events = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let ready = events.next().expect("the services start");
        (text(&ready["auth_url"]).to_owned(), Self::new(Api::Real { launcher, python, folder }, machines, events))
    }

    fn new(api: Api, machines: CloudMachines, events: impl Iterator<Item = Value> + Send + 'static) -> Self {
        let hypervisor = std::thread::spawn(move || {
            for event in events {
                let id = text(&event["id"]);
                match text(&event["event"]) {
                    "boot" => machines.boot(&Boot {
                        id,
                        private: text(&event["private"]).parse().unwrap(),
                        public: text(&event["public"]).parse().ok(),
                        user_data: &BASE64_STANDARD.decode(text(&event["user_data"])).unwrap(),
                        image: Some(IMAGE),
                    }),
                    "halt" => machines.power_off(id),
                    _ => machines.remove(id),
                }
            }
        });
        Self { api, hypervisor: Some(hypervisor) }
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        match &mut self.api {
            Api::Recorded { server, .. } => server.state().hypervisor = None,
            Api::Real { launcher, folder, .. } => {
                // This closes its standard input.
                launcher.wait().unwrap();
                folder.disable_cleanup(std::thread::panicking());
            }
        }
        self.hypervisor.take().map(JoinHandle::join);
    }
}
