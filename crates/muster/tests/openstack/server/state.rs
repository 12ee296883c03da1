//! The resources of the test server, and its answers. They are responses recorded from the services of `services.py`, in which
//! the fields that a request determines are replaced.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::sync::mpsc::Sender;
use std::time::Duration;

use muster_types::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;

static RECORDED: LazyLock<Value> = LazyLock::new(|| serde_json::from_str(include_str!("responses.json")).unwrap());

const TASK: &str = "OS-EXT-STS:task_state";

/// The ways in which clouds differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variation {
    NoFloatingIps,
    AddressesCannotBeDeleted,
    SoftDelete,
    NoValidHost,
    /// Lists omit all servers.
    CellDown,
    /// Its newest microversion is 2.42.
    TooOld,
}

#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) method: String,
    /// The service, and the path after the version.
    pub(crate) path: Vec<String>,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) body: Value,
}

pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: Value,
}

type Change = Box<dyn FnOnce(&mut State) + Send>;

pub(crate) struct State {
    pub(crate) variations: Vec<Variation>,
    /// By the key of their list, such as `ports`.
    resources: BTreeMap<String, Vec<Value>>,
    /// How long a server or a volume takes to change its state.
    pub(crate) delay: Duration,
    pub(crate) page_size: usize,
    /// False omits the recorded fields of created resources, which take most of a simulation's time.
    pub(crate) is_detailed: bool,
    /// Gets the same events as `services.py` prints.
    pub(crate) hypervisor: Option<Sender<Value>>,
    scheduled: Vec<(Instant, Change)>,
    started: (Instant, Timestamp),
    created: u32,
}

pub(crate) fn recorded(name: &str) -> Reply {
    Reply {
        status: RECORDED[name]["status"].as_u64().unwrap().try_into().unwrap(),
        body: RECORDED[name]["body"].clone(),
    }
}

pub(crate) fn project() -> &'static str {
    text(&RECORDED["token"]["body"]["token"]["project"]["id"])
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn ok(body: Value) -> Reply {
    Reply { status: 200, body }
}

fn merge(target: &mut Value, fields: &Value) {
    target.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
}

impl State {
    pub(crate) fn new() -> Self {
        let initial = ["images", "flavors", "networks", "routers", "router ports"].map(|name| {
            let key = name.trim_start_matches("router ");
            (key.to_owned(), RECORDED[name]["body"][key].as_array().unwrap().clone())
        });
        Self {
            variations: Vec::new(),
            resources: initial.into(),
            delay: Duration::from_millis(600),
            page_size: 3,
            is_detailed: true,
            hypervisor: None,
            scheduled: Vec::new(),
            started: (Instant::now(), Timestamp::from_second(Timestamp::now().as_second()).unwrap()),
            created: 0,
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.started.1 + self.started.0.elapsed()
    }

    pub(crate) fn all(&mut self, kind: &str) -> &mut Vec<Value> {
        self.resources.entry(kind.to_owned()).or_default()
    }

    /// The kind of each resource that was added to the initial ones.
    pub(crate) fn leftovers(&self) -> Vec<String> {
        let all = self.resources.iter().flat_map(|(kind, all)| all.iter().map(move |one| (kind, one)));
        all.filter(|(_, one)| text(&one["id"]).starts_with("new-")).map(|(kind, _)| kind.clone()).collect()
    }

    pub(crate) fn schedule(&mut self, delay: Duration, change: impl FnOnce(&mut Self) + Send + 'static) {
        self.scheduled.push((Instant::now() + delay, Box::new(change)));
        self.scheduled.sort_by_key(|(due, _)| *due);
    }

    pub(crate) fn catch_up(&mut self) {
        while self.scheduled.first().is_some_and(|(due, _)| *due <= Instant::now()) {
            self.scheduled.remove(0).1(self);
        }
    }

    /// Adds a resource; `key` is its kind in the singular.
    pub(crate) fn add(&mut self, key: &str, fields: &Value) -> Value {
        self.created += 1;
        let mut new = if self.is_detailed { RECORDED[key]["body"][key].clone() } else { json!({}) };
        let (number, now) = (self.created + 10, self.now());
        merge(&mut new, &json!({ "id": format!("new-{number:04}"), "project_id": project(), "created_at": now }));
        let host = format!("{}.{}", number / 250, number % 250 + 2);
        match key {
            "port" => new["fixed_ips"] = json!([{ "ip_address": format!("10.92.{host}") }]),
            "floatingip" => new["floating_ip_address"] = format!("10.91.{host}").into(),
            "volume" => new["status"] = "creating".into(),
            _ => {}
        }
        merge(&mut new, fields);
        self.all(&format!("{key}s")).push(new.clone());
        new
    }

    pub(crate) fn answer(&mut self, call: &Call) -> Reply {
        let path: Vec<&str> = call.path.iter().map(String::as_str).collect();
        let kind = path[1].replace('-', "_");
        let key = &kind[..kind.len() - 1];
        let id = json!(path.get(2));
        match (call.method.as_str(), path.as_slice()) {
            (_, ["nova", ..]) if self.has(Variation::TooOld) => Reply { status: 406, body: Value::Null },
            (_, [_, "floatingips" | "routers", ..]) if self.has(Variation::NoFloatingIps) => recorded("not found"),
            (_, ["nova", "limits"]) => {
                let mut limits = recorded("nova limits");
                limits.body["limits"]["absolute"]["totalInstancesUsed"] = self.all("servers").len().into();
                limits
            }
            (_, ["cinder", "limits"]) => recorded("cinder limits"),
            (_, [_, "quotas", ..]) => recorded("neutron quota"),
            (_, [_, "os-availability-zone"]) => recorded("zones"),
            (_, [_, "os-keypairs"]) => ok(json!({ "keypairs": [{ "keypair": { "name": "laptop" } }] })),
            ("GET", [_, _] | [_, _, "detail"]) => self.list(&kind, &call.query),
            ("POST", [_, "servers"]) => self.create_server(&call.body[key]),
            ("POST", [_, _]) => self.create(key, &call.body[key]),
            _ if self.find(&kind, "id", &id).is_none() => recorded("not found"),
            ("POST", [_, _, _, "os-volume_attachments"]) => {
                self.attach(&id, call.body["volumeAttachment"]["volumeId"].clone())
            }
            ("DELETE", [_, _, _, "os-volume_attachments", volume]) => self.detach(&id, json!(volume)),
            ("GET", [_, "images", _]) => ok(json!(self.find(&kind, "id", &id))),
            ("GET", _) => ok(json!({ key: self.find(&kind, "id", &id) })),
            ("PUT", _) => {
                self.update(&kind, &id, call.body.get(key).unwrap_or(&call.body));
                ok(json!({ key: self.find(&kind, "id", &id) }))
            }
            ("POST", [.., "metadata"]) => {
                let mut all = self.find(&kind, "id", &id).unwrap()["metadata"].as_object().unwrap().clone();
                all.extend(call.body["metadata"].as_object().unwrap().clone());
                let metadata = json!({ "metadata": all });
                self.update(&kind, &id, &metadata);
                ok(metadata)
            }
            ("POST", [.., "action"]) => self.act(id, call.body.as_object().unwrap().keys().next().unwrap()),
            ("DELETE", [_, "servers", _]) => self.act(id, "delete"),
            ("DELETE", _) => self.delete(&kind, &id),
            _ => panic!("unexpected request: {call:?}"),
        }
    }

    fn has(&self, variation: Variation) -> bool {
        self.variations.contains(&variation)
    }

    fn find(&mut self, kind: &str, field: &str, value: &Value) -> Option<&mut Value> {
        self.all(kind).iter_mut().find(|one| one[field] == *value)
    }

    fn update(&mut self, kind: &str, id: &Value, fields: &Value) {
        if let Some(one) = self.find(kind, "id", id) {
            merge(one, fields);
        }
    }

    fn list(&mut self, kind: &str, query: &BTreeMap<String, String>) -> Reply {
        let (size, is_down) = (self.page_size, self.has(Variation::CellDown));
        let all = self.all(kind);
        let start = query.get("marker").map_or(Some(0), |id| Some(all.iter().position(|one| one["id"] == *id)? + 1));
        let Some(start) = start else { return recorded("not found") };
        let matches = |one: &&Value| {
            query.iter().all(|(key, value)| match key.as_str() {
                "marker" | "limit" | "fields" => true,
                "tags" if is_down || one["status"] == "SOFT_DELETED" || one["is_unlisted"] == true => false,
                "tags" => one[key].as_array().unwrap().iter().any(|tag| tag == value),
                _ => one[key] == *value,
            })
        };
        let mut page: Vec<Value> = all[start..].iter().filter(matches).take(size).cloned().collect();
        for group in page.iter_mut().filter(|_| kind == "security_groups") {
            let rules = self.all("security_group_rules").iter().filter(|rule| rule["security_group_id"] == group["id"]);
            group["security_group_rules"] = rules.cloned().collect();
        }
        let mut body = json!({});
        if page.len() == size {
            body[format!("{kind}_links")] = json!([{ "rel": "next", "href": "http://internal.invalid/" }]);
        }
        body[kind] = page.into();
        ok(body)
    }

    fn create(&mut self, key: &str, fields: &Value) -> Reply {
        let is_same = |rule: &Value| fields.as_object().unwrap().iter().all(|(key, value)| rule[key] == *value);
        let (port, group) = (&fields["port_id"], &fields["security_group_id"]);
        match key {
            "floatingip" if self.find("ports", "id", port).is_none() => return recorded("not found"),
            "floatingip" if self.find("floatingips", "port_id", port).is_some() => {
                return recorded("port has floating ip");
            }
            "security_group_rule" if self.find("security_groups", "id", group).is_none() => {
                return recorded("not found");
            }
            "security_group_rule" if self.all("security_group_rules").iter().any(is_same) => {
                return recorded("rule exists");
            }
            "volume" if fields["size"].as_u64() > Some(1000) => return recorded("volume quota"),
            _ => {}
        }
        let new = self.add(key, fields);
        if key == "volume" {
            let id = new["id"].clone();
            self.schedule(self.delay, move |state| state.update("volumes", &id, &json!({ "status": "available" })));
        }
        ok(json!({ key: new }))
    }

    fn attached(&mut self, server: &Value) -> &mut Vec<Value> {
        let volumes = &mut self.find("servers", "id", server).unwrap()["os-extended-volumes:volumes_attached"];
        if volumes.is_null() {
            *volumes = json!([]);
        }
        volumes.as_array_mut().unwrap()
    }

    fn attach(&mut self, server: &Value, volume: Value) -> Reply {
        if self.find("volumes", "id", &volume).is_none_or(|volume| volume["status"] != "available") {
            return recorded("volume in use");
        }
        self.attached(server).push(json!({ "id": volume }));
        self.update("volumes", &volume, &json!({ "status": "attaching" }));
        self.schedule(self.delay, move |state| state.update("volumes", &volume, &json!({ "status": "in-use" })));
        ok(json!({ "volumeAttachment": {} }))
    }

    fn detach(&mut self, server: &Value, volume: Value) -> Reply {
        self.attached(server).retain(|attached| attached["id"] != volume);
        self.update("volumes", &volume, &json!({ "status": "detaching" }));
        self.schedule(self.delay, move |state| state.update("volumes", &volume, &json!({ "status": "available" })));
        ok(Value::Null)
    }

    fn delete(&mut self, kind: &str, id: &Value) -> Reply {
        let has_group = |port: &Value| port["security_groups"].as_array().is_some_and(|groups| groups.contains(id));
        match kind {
            "floatingips" if self.has(Variation::AddressesCannotBeDeleted) => return recorded("forbidden"),
            "ports" if !text(&self.find(kind, "id", id).unwrap()["device_id"]).is_empty() => {
                return recorded("forbidden");
            }
            "volumes" if self.find(kind, "id", id).unwrap()["status"] != "available" => {
                return recorded("volume in use");
            }
            "security_groups" if self.all("ports").iter().any(has_group) => return recorded("group in use"),
            _ => {}
        }
        self.all("security_group_rules").retain(|rule| rule["security_group_id"] != *id);
        if let Some(address) = self.find("floatingips", "port_id", id) {
            address["port_id"] = Value::Null;
        }
        self.all(kind).retain(|one| one["id"] != *id);
        ok(Value::Null)
    }

    /// Like Nova, accepts a second server for a port until the first one is built.
    fn create_server(&mut self, fields: &Value) -> Reply {
        let port = fields["networks"][0]["port"].clone();
        match self.find("ports", "id", &port) {
            None => return recorded("no such port"),
            Some(port) if !text(&port["device_id"]).is_empty() => return recorded("port in use"),
            Some(_) => {}
        }
        if self.all("servers").len() >= 10 {
            return recorded("server quota");
        }
        assert!(fields["tags"].as_array().unwrap().iter().all(|tag| text(tag).len() <= 60));
        let id = self.add("server", fields)["id"].clone();
        let building =
            json!({ "status": "BUILD", "addresses": {}, "OS-SRV-USG:launched_at": null, "is_unlisted": true });
        self.update("servers", &id, &building);
        self.update("volumes", &fields["block_device_mapping_v2"][0]["uuid"], &json!({ "status": "in-use" }));
        let mut accepted = recorded("server accepted");
        accepted.body["server"]["id"] = id.clone();
        let listed = id.clone();
        self.schedule(self.delay / 2, move |state| state.update("servers", &listed, &json!({ "is_unlisted": false })));
        self.schedule(self.delay, move |state| {
            if state.has(Variation::NoValidHost) {
                let failed =
                    json!({ "status": "ERROR", "fault": { "code": 500, "message": "No valid host was found. " } });
                return state.update("servers", &id, &failed);
            }
            state.update("ports", &port, &json!({ "device_id": id }));
            state.update("servers", &id, &json!({ "status": "ACTIVE", "OS-SRV-USG:launched_at": state.now() }));
            state.report("boot", &id);
        });
        accepted
    }

    pub(crate) fn act(&mut self, id: Value, action: &str) -> Reply {
        let is_soft = self.has(Variation::SoftDelete);
        let server = self.find("servers", "id", &id).unwrap();
        let (task, status, event) = match (action, text(&server["status"])) {
            ("os-getConsoleOutput", _) => return recorded("console"),
            ("delete", _) if is_soft => ("soft-deleting", "SOFT_DELETED", "halt"),
            ("delete" | "forceDelete", _) => ("deleting", "DELETED", "remove"),
            _ if !server[TASK].is_null() => return recorded("wrong state"),
            ("os-stop", "ACTIVE") => ("powering-off", "SHUTOFF", "halt"),
            ("os-start", "SHUTOFF")
            | ("unshelve", "SHELVED_OFFLOADED")
            | ("unpause", "PAUSED")
            | ("resume", "SUSPENDED") => ("powering-on", "ACTIVE", "boot"),
            ("reboot", _) => ("rebooting", "ACTIVE", "boot"),
            _ => return recorded("wrong state"),
        };
        server[TASK] = task.into();
        let (port, disk) = (server["networks"][0]["port"].clone(), server["block_device_mapping_v2"].get(0).cloned());
        self.schedule(self.delay, move |state| {
            state.update("servers", &id, &json!({ "status": status, TASK: null }));
            state.report(event, &id);
            if status == "DELETED" && state.find("servers", "id", &id).is_some() {
                for volume in state.attached(&id).clone() {
                    state.detach(&id, volume["id"].clone());
                }
            }
            if status == "DELETED" {
                state.all("servers").retain(|server| server["id"] != id);
                let disk = disk.unwrap_or_default();
                state.schedule(state.delay / 2, move |state| {
                    state.update("ports", &port, &json!({ "device_id": "" }));
                    state.update("volumes", &disk["uuid"], &json!({ "status": "available" }));
                    state
                        .all("volumes")
                        .retain(|one| one["id"] != disk["uuid"] || disk["delete_on_termination"] == false);
                });
            }
        });
        ok(Value::Null)
    }

    fn report(&mut self, event: &str, id: &Value) {
        let Some(hypervisor) = self.hypervisor.clone() else { return };
        let Some(server) = self.find("servers", "id", id).cloned() else { return };
        let port = &server["networks"][0]["port"];
        let event = json!({
            "event": event,
            "id": id,
            "private": self.find("ports", "id", port).map(|port| port["fixed_ips"][0]["ip_address"].clone()),
            "public": self.find("floatingips", "port_id", port).map(|address| address["floating_ip_address"].clone()),
            "user_data": server["user_data"],
        });
        hypervisor.send(event).unwrap();
    }
}
