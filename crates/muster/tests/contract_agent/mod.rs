//! Agents of machines in the contract tests of providers: what they start with, and a shell on their machines.

use std::io;
use std::path::Path;
use std::sync::Arc;

use muster_api::{AGENT_PORT, BOOTSTRAP_VERSION, Bootstrap, ExecExit, ExecRequest, Frame, FrameKind};
use muster_pki::{Authority, token_hash};
use muster_provider::{Dialer, Machine};
use muster_transport::{AgentClient, AgentClients, AgentEndpoint, Credentials, TransportError};
use muster_types::{ClusterName, NodeName, Redacted};

const TOKEN: &str = "a-token-of-the-tests";

pub(crate) fn authority(folder: &Path) -> Authority {
    Authority::open_or_create(&muster_store_sql::documents(&folder.join("pki")), &ClusterName::new("contract").unwrap())
        .unwrap()
}

pub(crate) fn user_data(name: &NodeName, ca: &str) -> Redacted<String> {
    let bootstrap = Bootstrap {
        version: BOOTSTRAP_VERSION,
        cluster: ClusterName::new("contract").unwrap(),
        node: name.clone(),
        ca: ca.to_owned(),
        token_sha256: token_hash(TOKEN),
        port: AGENT_PORT,
    };
    Redacted::new(serde_json::to_string(&bootstrap).unwrap())
}

pub(crate) fn client(authority: &Authority, dialer: Arc<dyn Dialer>, machine: &Machine) -> AgentClient {
    let identity = authority.operator().unwrap();
    let credentials = Credentials {
        ca_pem: authority.ca_pem().to_owned(),
        certificate_pem: identity.certificate_pem.clone(),
        key_pem: identity.key_pem.clone(),
        tickets: None,
    };
    let clients = AgentClients::new(&credentials, dialer).unwrap();
    let address = (machine.addresses[0], AGENT_PORT).into();
    clients.node(AgentEndpoint { node: machine.name.clone(), address })
}

/// Signs the agent's certificate, unless it has one.
pub(crate) async fn enrol(client: &AgentClient, authority: &Authority, node: &NodeName) -> io::Result<()> {
    if let Err(TransportError::NotEnrolled { .. }) = client.status().await {
        let sign =
            |offer: &muster_api::EnrolOffer| authority.sign_node(&offer.csr, node).map_err(|error| error.to_string());
        client.enrol(&Redacted::new(TOKEN.to_owned()), sign).await.map_err(io::Error::other)?;
    }
    Ok(())
}

/// Runs a script on the machine, and returns its output.
pub(crate) async fn sh(client: &AgentClient, script: &str) -> io::Result<String> {
    let command = ["sh", "-c", script].map(str::to_owned).to_vec();
    let request = ExecRequest { command, env: [].into(), cwd: None, user: None, tty: None };
    let mut stream = client.exec(&request).await.map_err(io::Error::other)?;
    stream.send(Frame::new(FrameKind::StdinClosed, "")).await.map_err(io::Error::other)?;
    let mut output = Vec::new();
    while let Some(frame) = stream.recv().await.map_err(io::Error::other)? {
        match frame.kind {
            FrameKind::Stdout => output.extend_from_slice(&frame.payload),
            FrameKind::Exit => {
                let exit: ExecExit = serde_json::from_slice(&frame.payload)?;
                if exit.code != 0 {
                    return Err(io::Error::other(format!("{script}: ended with {}: {:?}", exit.code, exit.error)));
                }
            }
            _ => {}
        }
    }
    String::from_utf8(output).map_err(io::Error::other)
}
