//! Reads machines from the labels and states of containers.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_containers::{Call, ContainerError, Engine};
use muster_provider::{Machine, MachineState, Tags};
use muster_stdx::percent_encode;
use muster_sys::init::EXIT_WORKER_FAILED;
use muster_types::{ClientToken, MachineId, NodeName, Timestamp};
use serde::Deserialize;

/// The prefix of the provider's own labels; all others are tags.
const OWN: &str = "muster.docker.";
/// A label of everything that belongs to a scope: containers, networks, volumes.
pub(crate) const SCOPE: &str = "muster.docker.scope";
/// The folder of the scope on its owner's machine.
pub(crate) const FOLDER: &str = "muster.docker.folder";
pub(crate) const MACHINE: &str = "muster.docker.machine";
pub(crate) const NAME: &str = "muster.docker.name";
pub(crate) const TOKEN: &str = "muster.docker.token";
pub(crate) const ADDRESS: &str = "muster.docker.address";
pub(crate) const INIT: &str = "muster.docker.init";

/// A container as engines list it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Listed {
    #[serde(default)]
    names: Option<Vec<String>>,
    #[serde(rename = "ImageID", default)]
    pub(crate) image: String,
    created: i64,
    #[serde(default)]
    labels: Option<BTreeMap<String, String>>,
    state: String,
    #[serde(default)]
    status: String,
}

/// Lists the containers with all of these labels, each `KEY` or `KEY=VALUE`, running or not.
pub(crate) async fn list(engine: &Engine, labels: &[String]) -> Result<Vec<Listed>, ContainerError> {
    let filters = serde_json::json!({ "label": labels }).to_string();
    engine
        .ask(Call::get("list containers", format!("/containers/json?all=true&filters={}", percent_encode(&filters))))
        .await
}

pub(crate) async fn find(engine: &Engine, id: &MachineId) -> Result<Option<Listed>, ContainerError> {
    let found = list(engine, &[format!("{MACHINE}={id}")]).await?;
    Ok(found.into_iter().find(Listed::is_machine))
}

impl Listed {
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.labels.as_ref()?.get(key).map(String::as_str)
    }

    /// Also compares the name: containers of an image that was made from a machine inherit the machine's labels.
    pub(crate) fn is_machine(&self) -> bool {
        let names = self.names.iter().flatten().map(|name| name.trim_start_matches('/'));
        self.label(MACHINE).is_some_and(|machine| names.into_iter().any(|name| name == machine))
    }

    /// The container's name, also if it is not a machine.
    pub(crate) fn container(&self) -> Option<&str> {
        self.names.as_ref()?.first().map(|name| name.trim_start_matches('/'))
    }

    pub(crate) fn address(&self) -> Option<Ipv4Addr> {
        self.label(ADDRESS)?.parse().ok()
    }

    /// Whether it was created but never started.
    pub(crate) fn is_new(&self) -> bool {
        matches!(self.state.as_str(), "created" | "configured" | "initialized")
    }

    pub(crate) fn carries(&self, tags: &Tags) -> bool {
        tags.iter().all(|(key, value)| self.label(key) == Some(value))
    }

    pub(crate) fn machine(&self) -> Option<Machine> {
        let (state, detail) = self.state();
        let tags = self.labels.iter().flatten().filter(|(key, _)| !key.starts_with(OWN));
        Some(Machine {
            id: MachineId::new(self.label(MACHINE)?),
            name: NodeName::new(self.label(NAME)?).ok()?,
            token: ClientToken::new(self.label(TOKEN)?),
            tags: tags.map(|(key, value)| (key.clone(), value.clone())).collect(),
            state,
            addresses: self.address().map(Into::into).into_iter().collect(),
            created_at: Timestamp::from_second(self.created).unwrap_or_default(),
            detail,
            diagnosis: None,
            size: None,
        })
    }

    fn state(&self) -> (MachineState, Option<String>) {
        let said = if self.status.is_empty() { "it does not run" } else { self.status.as_str() };
        let failed = format!("({EXIT_WORKER_FAILED})");
        match self.state.as_str() {
            "running" => (MachineState::Running, None),
            "paused" => (MachineState::Paused, None),
            "removing" => (MachineState::Removing, None),
            "exited" | "stopped" | "stopping" if said.contains(&failed) => {
                (MachineState::Failed, Some(format!("the agent does not start: {said}")))
            }
            "exited" | "stopped" | "stopping" => (MachineState::Stopped, Some(said.to_owned())),
            "dead" => (MachineState::Failed, Some("the engine could not remove it".to_owned())),
            _ => (MachineState::Creating, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(name: &str, state: &str, status: &str) -> Listed {
        let labels = serde_json::json!({
            MACHINE: "demo-web-1-0a", NAME: "web-1", TOKEN: "t", ADDRESS: "10.112.0.2", "muster.cluster": "demo",
        });
        let listed =
            serde_json::json!({ "Names": [name], "Created": 1, "Labels": labels, "State": state, "Status": status });
        serde_json::from_value(listed).unwrap()
    }

    #[test]
    fn labels_and_state_make_a_machine() {
        let killed = listed("/demo-web-1-0a", "exited", "Exited (137) 3 seconds ago").machine().unwrap();
        assert_eq!((killed.id.as_str(), killed.name.as_str()), ("demo-web-1-0a", "web-1"));
        assert_eq!(killed.tags, Tags::from([("muster.cluster".to_owned(), "demo".to_owned())]));
        assert_eq!(
            (killed.state, killed.detail.as_deref()),
            (MachineState::Stopped, Some("Exited (137) 3 seconds ago"))
        );
        let failed = listed("/demo-web-1-0a", "exited", "Exited (70) 3 seconds ago").machine().unwrap();
        assert_eq!(failed.state, MachineState::Failed);
    }

    #[test]
    fn a_container_of_an_image_that_was_made_of_a_machine_is_none() {
        assert!(listed("/demo-web-1-0a", "running", "").is_machine());
        assert!(!listed("/copy", "running", "").is_machine());
    }
}
