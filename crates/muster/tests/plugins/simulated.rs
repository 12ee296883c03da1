//! The contract suite and crashes of the engine through the protocol, with a cloud that has no client tokens and lists late.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::{Cloud, for_seeds, run_contract};
use muster_provider::contract::Fixture;
use muster_provider::{Documents, MachineRequest, Provider, Tags};
use muster_provider_plugin::{Connection, Ended, Transport};
use muster_testkit::{count, figure};
use muster_types::Redacted;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use crate::{context, factory, no_access, request};

#[derive(Clone)]
struct Simulated(Arc<Shared>);

struct Shared {
    model: Mutex<Model>,
    dice: Dice,
    folder: TempDir,
    documents: Documents,
}

#[derive(Default)]
struct Model {
    account: &'static str,
    /// Entries of the list, each with the time from which the cloud admits that it exists.
    machines: Vec<(Instant, Value)>,
    hidden: Duration,
    ids: u32,
    has_faults: bool,
    last_create: Value,
    /// `create` prints nonsense after its work.
    garbles: bool,
}

impl Model {
    fn visible(&mut self, id: &Value) -> Option<&mut Value> {
        let found = self.machines.iter_mut().find(|(from, entry)| entry["id"] == *id && *from <= Instant::now());
        found.map(|(_, entry)| entry)
    }

    fn answer(&mut self, operation: &str, request: &Value) -> Value {
        let id = &request["id"];
        match operation {
            "describe" => {
                json!({ "protocol": 1, "operations": ["start", "stop", "reboot", "console"], "visible_within_s": 30 })
            }
            "list" => {
                let visible = self.machines.iter().filter(|(from, _)| *from <= Instant::now());
                let mut machines: Vec<Value> = visible.map(|(_, entry)| entry.clone()).collect();
                for entry in machines.iter_mut().filter(|entry| entry["state"] != "running") {
                    entry["address"] = Value::Null;
                }
                machines.push(json!({ "id": "foreign", "name": "muster.of.a.colleague", "state": "running" }));
                json!({ "account": self.account, "machines": machines })
            }
            "destroy" => {
                assert_ne!(id, "foreign");
                self.machines.retain(|(from, entry)| entry["id"] != *id || *from > Instant::now());
                json!({})
            }
            "console" => json!({ "text": "one\ntwo\n" }),
            _ => {
                self.visible(id).unwrap()["state"] = json!(if operation == "stop" { "stopped" } else { "running" });
                json!({})
            }
        }
    }

    /// The first step of `create`, such as a disk.
    fn begin(&mut self, request: &Value) -> Value {
        self.ids += 1;
        self.last_create = request.clone();
        let id = json!(format!("m{}", self.ids));
        let address = Ipv4Addr::from((10 << 24) + self.ids);
        let entry = json!({ "id": id, "name": request["machine"]["name"], "state": "unfinished", "address": address });
        self.machines.push((Instant::now() + self.hidden, entry));
        id
    }

    fn finish(&mut self, id: &Value, request: &Value) -> Value {
        let (from, entry) = self.machines.iter_mut().find(|(_, entry)| entry["id"] == *id).unwrap();
        *from = Instant::now() + self.hidden;
        entry["state"] = json!("running");
        entry["tags"] = request["machine"]["tags"].clone();
        if self.garbles { json!([]) } else { json!({ "id": id }) }
    }
}

impl Simulated {
    fn new(seed: u64) -> Self {
        let dice = Dice::new(seed);
        let hidden = Duration::from_millis(dice.pick(&[0, 300, 1000, 20_000]));
        let model = Mutex::new(Model { account: "the lab", hidden, ..Model::default() });
        Self(Arc::new(Shared {
            model,
            dice,
            folder: TempDir::new_in("/dev/shm").unwrap(),
            documents: Documents::in_memory(),
        }))
    }

    async fn provider(&self, settings: &str) -> Arc<dyn Provider> {
        let mut context = context(self.0.folder.path(), &self.0.documents, settings);
        context.credentials.insert("lab_token".to_owned(), Redacted::new("hush".to_owned()));
        let connection = Connection { transport: Some(Arc::new(self.clone())), access: Some(no_access) };
        factory(Path::new("unused")).open_with(context, connection).await.unwrap()
    }

    /// Takes some time, and may end the plug-in: it crashes, hangs, or prints nonsense.
    async fn step(&self) -> Option<Ended> {
        let Shared { model, dice, .. } = &*self.0;
        sleep(dice.milliseconds(200)).await;
        let is_failing = model.lock().has_faults && dice.once_in(14);
        match is_failing.then(|| dice.roll(8))? {
            0 => std::future::pending().await,
            1 => Some(Ended { output: b"[]".to_vec(), ..Ended::default() }),
            2..=4 => Some(Ended { code: 139, ..Ended::default() }),
            _ => Some(printed(&json!({ "error": { "message": "504", "kind": "temporary" } }))),
        }
    }
}

fn printed(answer: &Value) -> Ended {
    Ended { output: answer.to_string().into_bytes(), ..Ended::default() }
}

#[async_trait]
impl Transport for Simulated {
    async fn run(&self, operation: &str, request: &str) -> io::Result<Ended> {
        let (request, model): (Value, _) = (serde_json::from_str(request)?, &self.0.model);
        if let Some(ended) = self.step().await {
            return Ok(ended);
        }
        let answer = if operation == "create" {
            let id = model.lock().begin(&request);
            if let Some(ended) = self.step().await {
                return Ok(ended);
            }
            model.lock().finish(&id, &request)
        } else {
            model.lock().answer(operation, &request)
        };
        Ok(self.step().await.unwrap_or_else(|| printed(&answer)))
    }
}

impl Cloud for Simulated {
    fn open(&self) -> impl Future<Output = Arc<dyn Provider>> {
        self.provider("{}")
    }

    fn set_faults(&self, on: bool) {
        self.0.model.lock().has_faults = on;
    }

    fn machines(&self) -> Vec<String> {
        let model = self.0.model.lock();
        model.machines.iter().filter_map(|(_, entry)| Some(entry["tags"]["muster.name"].as_str()?.to_owned())).collect()
    }

    fn leftovers(&self) -> Vec<String> {
        self.0.model.lock().machines.iter().map(|(_, entry)| entry.to_string()).collect()
    }
}

#[test]
fn crashes_and_faults_leave_no_duplicate_and_no_leftover() {
    let test = async |seed| muster_cloud_sim::run(seed, &Simulated::new(seed)).await;
    figure("crash-seeds", for_seeds(count(57, 1000), test));
}

#[test]
fn the_contract_holds() {
    let test = async |seed| {
        let cloud = Simulated::new(seed);
        let (reopening, left) = (cloud.clone(), cloud.clone());
        let fixture = Fixture::new(cloud.open().await, request(1)).leftovers(move || left.leftovers()).reopen(
            Arc::new(move || {
                let cloud = reopening.clone();
                Box::pin(async move { Ok(cloud.provider("{}").await) })
            }),
        );
        run_contract(seed, fixture).await;
        assert_eq!(cloud.leftovers(), [""; 0], "seed {seed}");
    };
    figure("contract-seeds", for_seeds(count(57, 500), test));
}

#[tokio::test(start_paused = true)]
async fn a_create_that_is_killed_at_any_time_is_continued_with_one_machine() {
    for milliseconds in (0..2000).step_by(20) {
        let cloud = Simulated::new(milliseconds);
        timeout(Duration::from_millis(milliseconds), cloud.open().await.create(&request(1))).await.ok();
        cloud.open().await.create(&request(1)).await.unwrap();
        assert_eq!((cloud.machines().len(), cloud.leftovers().len()), (1, 1), "after {milliseconds} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn no_machine_appears_after_a_permanent_error() {
    let cloud = Simulated::new(0);
    *cloud.0.model.lock() = Model { hidden: Duration::from_secs(20), garbles: true, ..Model::default() };
    let error = cloud.open().await.create(&request(1)).await.unwrap_err();
    assert!(!error.is_temporary() && error.message.contains("is invalid"), "{error}");
    assert_eq!(cloud.open().await.list(&Tags::new()).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_list_of_another_account_is_refused_and_nothing_is_forgotten() {
    let cloud = Simulated::new(0);
    cloud.open().await.create(&request(1)).await.unwrap();
    let own = std::mem::replace(&mut *cloud.0.model.lock(), Model { account: "the office", ..Model::default() });
    let provider = cloud.open().await;
    let error = provider.list(&Tags::new()).await.unwrap_err();
    assert_eq!(error.message, "the cluster is in the lab, but the settings and credentials lead to the office");
    provider.release().await.unwrap_err();
    *cloud.0.model.lock() = own;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(provider.list(&Tags::new()).await.unwrap().len(), 1);
    assert!(!cloud.0.documents.is_empty().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_plugin_gets_typed_settings_of_the_group_and_the_named_secrets() {
    let cloud = Simulated::new(0);
    let provider = cloud
        .provider("{ zone: a, disk: { gib: 10, fast: true }, timeout: 1m, credentials: { token: lab_token } }")
        .await;
    let group = muster_doc::parse(&mut muster_doc::SourceMap::default(), "group", "{ disk: { gib: 20 }, pin: 0123 }").0;
    provider.create(&MachineRequest { settings: group, ..request(1) }).await.unwrap();
    let sent = cloud.0.model.lock().last_create.clone();
    assert_eq!(sent["settings"], json!({ "zone": "a", "disk": { "gib": 10, "fast": true } }));
    assert_eq!(sent["machine"]["settings"], json!({ "zone": "a", "disk": { "gib": 20, "fast": true }, "pin": "0123" }));
    assert_eq!((&sent["credentials"], &sent["protocol"]), (&json!({ "token": "hush" }), &json!(1)));
    let stored = cloud.0.documents.list().unwrap();
    assert!(stored.iter().all(|document| !String::from_utf8_lossy(&document.content).contains("hush")));
}
