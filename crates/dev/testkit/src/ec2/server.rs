//! Serves the model of EC2, a bucket and the metadata of instances over HTTP, and runs a machine for each running instance.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::{Mutex, MutexGuard};

use super::{Ec2, Resource};
use crate::{Boot, CloudMachines, HttpMock, Received, Sandbox};

const TICK: Duration = Duration::from_millis(20);
const METADATA_TOKEN: &str = "a-token-for-metadata";

/// Listens in the owner's network of its machines, from which nothing else can be reached.
pub struct Ec2Server {
    http: HttpMock,
    shared: Arc<Shared>,
    ticker: Option<(Sender<()>, JoinHandle<()>)>,
}

struct Shared {
    model: Mutex<Ec2>,
    machines: CloudMachines,
    begun: Instant,
    /// The number of the boot of each machine that runs.
    booted: Mutex<HashMap<String, u32>>,
    objects: Mutex<HashMap<String, Vec<u8>>>,
}

impl Ec2Server {
    pub const KEY_ID: &str = "AKIAOFTHETESTS";
    pub const SECRET: &str = "the/secret+key/of/the/tests";

    pub fn start(machines: CloudMachines) -> Self {
        let _inside = machines.enter();
        let (model, booted, objects) = Default::default();
        let shared = Arc::new(Shared { model, machines, begun: Instant::now(), booted, objects });
        let (serving, ticking) = (Arc::clone(&shared), Arc::clone(&shared));
        let http = HttpMock::start("10.91.0.1:0", move |request| serving.answer(request));
        let image = shared.machines.image(None);
        fs_err::write(image.join("etc/environment"), format!("AWS_EC2_METADATA_SERVICE_ENDPOINT={}\n", http.url()))
            .and_then(|()| fs_err::create_dir_all(image.join("sys/class/dmi/id")))
            .and_then(|()| fs_err::write(image.join("sys/class/dmi/id/sys_vendor"), "Amazon EC2\n"))
            .expect("the image can be written");
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                ticking.run_machines(&mut ticking.model.lock());
            }
        });
        Self { http, shared, ticker: Some((stop, thread)) }
    }

    pub fn url(&self) -> String {
        self.http.url()
    }

    pub fn model(&self) -> MutexGuard<'_, Ec2> {
        self.shared.model.lock()
    }

    pub fn machines(&self) -> &CloudMachines {
        &self.shared.machines
    }

    /// Writes `~/.aws` for this server.
    pub fn configure(&self, sandbox: &Sandbox) {
        sandbox.write("../home/.aws/config", &format!("[default]\nregion = test-1\nendpoint_url = {}\n", self.url()));
        let keys =
            format!("[default]\naws_access_key_id = {}\naws_secret_access_key = {}\n", Self::KEY_ID, Self::SECRET);
        sandbox.write("../home/.aws/credentials", &keys);
    }

    /// Adds `ami-agent`, as `muster image build` would make it from `debian-12`.
    pub fn add_image_with_agent(&self, program: &Path) {
        let mut image = Resource::image("ami-agent", "self", "with the agent", "2026-03-03");
        let tags = [("muster.image", "debian-12"), ("muster.agent", env!("CARGO_PKG_VERSION"))];
        image.tags.extend(tags.map(|(key, value)| (key.to_owned(), value.to_owned())));
        self.machines().image_with_program(&image.id, program);
        self.model().resources.push(image);
    }
}

impl Drop for Ec2Server {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.ticker.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

impl Shared {
    fn answer(&self, request: &Received) -> (u16, Vec<u8>) {
        let found = |body: Option<Vec<u8>>| body.map_or((404, Vec::new()), |body| (200, body));
        if let Some(path) = request.path.strip_prefix("/latest/") {
            return found(self.metadata(path, request).map(String::into_bytes));
        }
        let mut model = self.model.lock();
        let signer = format!("Credential={}", Ec2Server::KEY_ID);
        let (status, text) = if !request.header("authorization").contains(&signer) && !request.path.contains(&signer) {
            Ec2::error("AuthFailure")
        } else if request.method == "POST" {
            model.call(self.begun.elapsed(), &request.body)
        } else {
            *model.calls.entry(format!("{} object", request.method)).or_default() += 1;
            let (mut objects, name) = (self.objects.lock(), request.path.split('?').next().unwrap_or_default());
            if request.method == "PUT" {
                objects.insert(name.to_owned(), request.body.clone());
            }
            return found(
                objects.get(name).map(|body| if request.method == "GET" { body.clone() } else { Vec::new() }),
            );
        };
        self.run_machines(&mut model);
        let asked = model.requests.last().filter(|last| last.get("Action").ends_with("ssociateAddress"));
        for instance in model.instances().filter(|_| asked.is_some()) {
            if let Ok(address) = instance.get("ipAddress").parse() {
                self.machines.replace_public(&instance.id, address);
            }
        }
        (status, text.into_bytes())
    }

    fn metadata(&self, path: &str, request: &Received) -> Option<String> {
        if path == "api/token" && request.method == "PUT" {
            return Some(METADATA_TOKEN.to_owned());
        }
        let (model, peer) = (self.model.lock(), request.peer.to_string());
        let own = model.instances().find(|found| found.get("ipAddress") == peer)?;
        let may_read = request.header("x-aws-ec2-metadata-token") == METADATA_TOKEN
            && own.get("metadataOptions/instanceMetadataTags") == "enabled";
        own.tags.get(path.strip_prefix("meta-data/tags/instance/")?).filter(|_| may_read).cloned()
    }

    /// Makes the machines follow the model, and the model follow machines that have powered off.
    fn run_machines(&self, model: &mut Ec2) {
        model.advance(self.begun.elapsed());
        let (mut booted, mut off) = (self.booted.lock(), Vec::new());
        for found in &mut model.resources {
            let (id, source) = (found.id.clone(), found.get("sourceInstanceId"));
            if !source.is_empty() && !self.machines.image(Some(&id)).exists() {
                self.machines.snapshot(source, &id);
            } else if found.state() != "running" {
                booted.remove(&id).inspect(|_| self.machines.power_off(&id));
            } else if booted.insert(id.clone(), found.boots) != Some(found.boots) {
                self.machines.boot(&Boot {
                    id: &id,
                    private: found.get("privateIpAddress").parse().expect("the model has chosen it"),
                    public: found.get("ipAddress").parse().ok(),
                    user_data: &STANDARD.decode(found.request.get("UserData")).expect("user data is encoded"),
                    image: Some(found.get("imageId")),
                });
            } else if !self.machines.is_running(&id) {
                found.set("console", &STANDARD.encode(self.machines.console(&id)));
                off.push((
                    if found.get("shutdown") == "terminate" { "TerminateInstances" } else { "StopInstances" },
                    id,
                ));
            }
        }
        for (action, id) in off {
            model.change(action, &id).ok();
        }
    }
}
