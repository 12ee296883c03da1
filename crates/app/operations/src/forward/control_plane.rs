//! Connects to the API of Kubernetes or Docker Swarm, on whichever control node or manager works at the moment.

use std::time::Duration;

use futures_util::future::select_ok;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_types::{ClusterName, Phase};
use tokio::io::{AsyncRead, AsyncWrite, empty, sink};

use super::Forwarder;

const API_SERVER_PORT: u16 = 6443;
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const KUBECONFIG: &str = include_str!("kubeconfig.sh");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Orchestrator {
    Kubernetes,
    Swarm,
}

/// A node on which the API has just answered.
pub struct ControlPlane {
    orchestrator: Orchestrator,
    forwarder: Forwarder,
}

impl Orchestrator {
    pub fn recipe(self) -> &'static str {
        self.role().0
    }

    /// The recipe, and the role of the nodes with the API.
    fn role(self) -> (&'static str, &'static str) {
        match self {
            Self::Kubernetes => ("kubernetes", "control"),
            Self::Swarm => ("swarm", "manager"),
        }
    }

    /// A command that succeeds on a node whose API has its quorum.
    fn probe(self) -> &'static str {
        match self {
            Self::Kubernetes => {
                "curl -fsS --noproxy '*' --cacert /etc/kubernetes/pki/ca.crt --resolve kubernetes:6443:127.0.0.1 \
                 https://kubernetes:6443/readyz"
            }
            Self::Swarm => "docker node inspect self",
        }
    }
}

impl ControlPlane {
    /// Asks all nodes with the role at once, so that a dead one causes no delay.
    pub async fn find(orchestrator: Orchestrator, context: &Context) -> Result<Self, Failure> {
        let (opened, (recipe, role)) = (context.open(None).await?, orchestrator.role());
        let record = opened.store.cluster(&opened.name).await?;
        let file = record.map(|record| saved_files::compile(&record, context)).transpose()?;
        let groups = file.map(|file| file.spec.groups).unwrap_or_default().into_iter();
        let groups = groups.filter(|group| group.recipes.iter().any(|found| found.value.is(recipe, role)));
        let groups: Vec<_> = groups.map(|group| group.name).collect();
        if groups.is_empty() {
            let message = format!("cluster {} has no group with the recipe `{recipe}/{role}`", opened.name);
            return Err(Failure::usage(message, "choose another cluster with `--cluster`"));
        }
        let mut probes = Vec::new();
        for node in opened.nodes().await? {
            if groups.contains(&node.group) && node.phase != Phase::Stopped && !node.addresses.is_empty() {
                probes.push(Box::pin(Self { orchestrator, forwarder: Forwarder::of(node, &opened)? }.probe()));
            }
        }
        let reason = if probes.is_empty() {
            "none is running".to_owned()
        } else {
            match tokio::time::timeout(PROBE_TIMEOUT, select_ok(probes)).await {
                Ok(Ok((found, _))) => return Ok(found),
                Ok(Err(failure)) => failure.message(),
                Err(_) => format!("none has answered within {} s", PROBE_TIMEOUT.as_secs()),
            }
        };
        let message = format!("no node with the recipe `{recipe}/{role}` works: {reason}");
        Err(Failure::new(message, "a majority of them must run; `muster status` shows them", ExitStatus::UNREACHABLE))
    }

    async fn probe(self) -> Result<Self, Failure> {
        let words = ["sh", "-c", self.orchestrator.probe()].map(str::to_owned);
        self.forwarder.to_program(&words, empty(), sink()).await?;
        Ok(self)
    }

    /// What a client needs: a kubeconfig for this local port, or for Swarm the name of the cluster.
    pub async fn describe(&self, port: u16) -> Result<Vec<u8>, Failure> {
        match self.orchestrator {
            Orchestrator::Kubernetes => self.kubeconfig(port).await,
            Orchestrator::Swarm => Ok(self.cluster().as_str().as_bytes().to_vec()),
        }
    }

    fn cluster(&self) -> &ClusterName {
        self.forwarder.cluster()
    }

    /// A kubeconfig with a new certificate of an administrator, for this port of the user's machine.
    async fn kubeconfig(&self, port: u16) -> Result<Vec<u8>, Failure> {
        let (name, server) = (format!("muster-{}", self.cluster()), format!("https://127.0.0.1:{port}"));
        let (words, mut text) = (["sh", "-c", KUBECONFIG, "kubeconfig", &name, &server].map(str::to_owned), Vec::new());
        self.forwarder.to_program(&words, empty(), &mut text).await?;
        Ok(text)
    }

    /// Passes one connection on, until the node's side has ended.
    pub async fn connect(&self, input: impl AsyncRead + Unpin, output: impl AsyncWrite + Unpin) -> Result<(), Failure> {
        match self.orchestrator {
            Orchestrator::Kubernetes => self.forwarder.to_port(API_SERVER_PORT, input, output).await,
            Orchestrator::Swarm => {
                self.forwarder.to_program(&["docker", "system", "dial-stdio"].map(str::to_owned), input, output).await
            }
        }
    }
}
