//! Tests what the provider reports about its boot service.

use std::io;
use std::path::{Path, PathBuf};

use muster_provider::{AgentStream, Agents, BootServiceState};

use super::*;

async fn states(bench: &Bench, limit: Duration) -> Vec<String> {
    let services = bench.metal.services(limit).await.unwrap().into_iter();
    let states = services.map(|service| match service.state {
        BootServiceState::Serving => "serving".to_owned(),
        BootServiceState::Broken { cause, .. } => cause,
        BootServiceState::Unknown(_) => "unknown".to_owned(),
    });
    states.collect()
}

#[tokio::test]
async fn a_silent_service_is_unknown_and_one_that_has_ended_is_broken_while_it_is_needed() {
    let bench = Bench::new().await;
    let limit = muster_testkit::PATIENCE;
    let id = bench.claim("own", "");
    assert_eq!(states(&bench, limit).await, ["does not listen on any network card"]);

    bench.boot(&id, &[&BootKey::new().unwrap()], &[disk("S1", "", "")]).await.unwrap();
    assert_eq!(states(&bench, limit).await, ["serving"]);

    let socket = &bench.metal.own_service.socket;
    fs_err::remove_file(socket).unwrap();
    let silent = tokio::net::UnixListener::bind(socket).unwrap();
    assert_eq!(states(&bench, Duration::from_millis(50)).await, ["unknown"]);
    drop(silent);
    assert_eq!(states(&bench, limit).await, ["does not run"]);

    bench.metal.records.update(&id, |record| record.progress = Progress::Ready).unwrap();
    assert_eq!(states(&bench, limit).await, [""; 0]);
}

/// The group `head`, whose agent is the boot service of the bench.
struct Head(PathBuf);

#[async_trait::async_trait]
impl Agents for Head {
    async fn first_of(&self, group: &str) -> io::Result<Option<NodeName>> {
        Ok((group == "head").then(|| NodeName::new("head-1").unwrap()))
    }

    async fn connect(&self, node: &NodeName) -> io::Result<Box<dyn AgentStream>> {
        assert_eq!(node.as_str(), "head-1");
        Ok(Box::new(tokio::net::UnixStream::connect(&self.0).await?))
    }

    async fn run(&self, _: &NodeName, command: &str, _: &Path) -> io::Result<()> {
        panic!("a health check has run `{command}`")
    }
}

#[tokio::test]
async fn the_service_of_a_head_node_is_asked_through_its_agent_and_is_unknown_without_that() {
    let bench = Bench::new().await;
    let limit = muster_testkit::PATIENCE;
    let id = bench.claim("own", "");
    bench.boot(&id, &[&BootKey::new().unwrap()], &[disk("S1", "", "")]).await.unwrap();

    let socket = bench.metal.own_service.socket.with_file_name("head");
    fs_err::rename(&bench.metal.own_service.socket, &socket).unwrap();
    bench.metal.use_agents(Arc::new(Head(socket.clone())));
    let boot_from = |group: &str| {
        bench.metal.records.update(&id, |record| record.boot.boot_from = Some(group.to_owned())).unwrap();
    };

    boot_from("empty");
    assert_eq!(states(&bench, limit).await, ["has no node to run on"]);
    boot_from("head");
    assert_eq!(states(&bench, limit).await, ["serving"]);
    assert_eq!(bench.metal.services(limit).await.unwrap()[0].group.as_deref(), Some("head"));

    fs_err::remove_file(socket).unwrap();
    assert_eq!(states(&bench, limit).await, ["unknown"]);
}
