//! The contract that every provider keeps, with eight hosts and real agents.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use muster_pki::Authority;
use muster_provider::contract::{Fixture, Probe};
use muster_provider::{
    Dialer, Factory, ImageContext, Machine, MachineRequest, OpenContext, Provider, ProviderError, Size, Tags,
};
use muster_provider_ssh::SshFactory;
use muster_testkit::SshHosts;
use muster_transport::{AgentClient, TransportError};
use muster_types::{ClientToken, NodeName};

use crate::contract_agent::{self, authority, enrol, user_data};

const HOSTS: u8 = 8;

muster_provider::contract_suite!(
    fixture,
    without: the_same_token_finds_a_stopped_machine,
    stop_and_start_keep_the_address,
    stop_and_start_keep_the_data,
    stop_and_start_of_what_is_so_succeed,
    a_shared_folder_outlives_its_machines,
    a_killed_machine_is_down_and_says_why,
    a_paused_machine_hangs_until_resumed,
    a_machine_cut_off_is_alone_until_healed
);

async fn fixture() -> Fixture {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let hosts = Arc::new(SshHosts::with_program(HOSTS, &crate::program()));
    // This thread belongs to the one test, which connects to nothing else.
    std::mem::forget(hosts.enter());
    let folder = tempfile::tempdir().unwrap();
    let (path, config) = (folder.path().to_owned(), hosts.config());
    let authority = authority(&path);
    let provider = open(path.clone(), config.clone()).await.unwrap();
    let ca = authority.ca_pem().to_owned();
    let mut fixture = Fixture::new(Arc::clone(&provider), request(&NodeName::new("contract-1").unwrap(), &ca));
    fixture.request = Arc::new(move |name| request(name, &ca));
    let left = (Arc::clone(&hosts), path.join("state"));
    fixture
        .probe(AgentProbe { provider, authority })
        .reopen(Arc::new(move || Box::pin(open(path.clone(), config.clone()))))
        .leftovers(move || leftovers(&left.0, &left.1))
        .keep((hosts, folder))
}

async fn open(folder: PathBuf, config: PathBuf) -> Result<Arc<dyn Provider>, ProviderError> {
    open_with(crate::program(), folder, config).await
}

#[tokio::test]
async fn a_program_that_needs_shared_libraries_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let provider = open_with("/bin/sh".into(), folder.path().to_owned(), "/dev/null".into()).await.unwrap();
    let refused = provider.preflight(&[]).await.unwrap_err();
    assert!(refused.hint.contains("+crt-static"), "{refused}");
}

async fn open_with(program: PathBuf, folder: PathBuf, config: PathBuf) -> Result<Arc<dyn Provider>, ProviderError> {
    let context = OpenContext {
        scope: "contract".to_owned(),
        documents: muster_store_sql::documents(&folder.join("state")),
        data_dir: folder.join("data"),
        runtime_dir: folder.join("run"),
        credentials: muster_provider::Credentials::new(),
        settings: Some(tree(&format!("{{ config: {} }}", config.display()))),
        images: ImageContext { images_dir: folder.join("images"), cache_dir: folder.join("cache") },
    };
    SshFactory { program, config: None, controller: None }.open(context).await
}

fn tree(text: &str) -> muster_doc::Tree {
    muster_doc::parse(&mut muster_doc::SourceMap::default(), "settings", text).0.unwrap()
}

/// The machine `contract-3` is the host `a3`.
fn request(name: &NodeName, ca: &str) -> MachineRequest {
    MachineRequest {
        name: name.clone(),
        token: ClientToken::new(format!("token-{name}")),
        tags: Tags::new(),
        image: None,
        content: muster_provider::ImageContent::default(),
        host_folders: Vec::new(),
        shared_folders: std::collections::BTreeSet::new(),
        size: Size::default(),
        settings: Some(tree(&format!("{{ host: {{ address: a{} }} }}", name.index().unwrap()))),
        user_data: user_data(name, ca),
    }
}

/// What is still there of the provider's: here, and on the host that every case begins with.
fn leftovers(hosts: &SshHosts, state: &std::path::Path) -> Vec<String> {
    let look = "ls -d /var/lib/muster* /usr/local/lib/muster /run/muster* /etc/systemd/system/muster* 2>/dev/null; \
                pgrep -a muster; true";
    let mut left: Vec<String> = hosts.run("a1", look).lines().map(str::to_owned).collect();
    left.extend(muster_store_sql::documents(state).names().unwrap());
    left
}

/// Speaks with the agent of a machine, and writes to its disk by `exec`.
struct AgentProbe {
    provider: Arc<dyn Provider>,
    authority: Authority,
}

impl AgentProbe {
    fn client(&self, machine: &Machine) -> AgentClient {
        contract_agent::client(&self.authority, self.provider.dialer(), machine)
    }

    async fn sh(&self, machine: &Machine, script: &str) -> io::Result<String> {
        let client = self.client(machine);
        enrol(&client, &self.authority, &machine.name).await?;
        contract_agent::sh(&client, script).await
    }
}

#[async_trait]
impl Probe for AgentProbe {
    async fn answers(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<()> {
        match self.client(machine).status().await {
            Ok(_) | Err(TransportError::NotEnrolled { .. }) => dialer.ping(machine.addresses[0]).await,
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn keeps_data(&self) -> bool {
        true
    }

    async fn put(&self, _dialer: &dyn Dialer, machine: &Machine, text: &str) -> io::Result<()> {
        self.sh(machine, &format!("echo {text} > /srv/kept")).await.map(drop)
    }

    async fn get(&self, _dialer: &dyn Dialer, machine: &Machine) -> io::Result<String> {
        Ok(self.sh(machine, "cat /srv/kept").await?.trim().to_owned())
    }
}
