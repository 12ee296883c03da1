//! Makes profiles for clients of the recipe `openvpn`.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_engine::stored::{self, Applied};
use muster_types::Redacted;

/// The file in which the recipe states the settings for clients, and the name of its certificate.
const SETTINGS: &str = "/etc/openvpn/muster/client.settings";
const CERTIFICATE: &str = "openvpn";

pub(super) struct Profile {
    pub(super) file: String,
    settings: Redacted<String>,
}

impl Profile {
    /// Takes the settings from the configuration that the owner has rendered, and not from the node: a profile can run commands
    /// on the machine that uses it.
    pub(super) async fn of(cluster: &str, ca: &str, context: &Context) -> Result<Self, Failure> {
        let store = context.store()?;
        let name = context.choose(&*store, Some(cluster)).await?;
        if store.cluster(&name).await?.is_none() {
            return Err(context.unknown_cluster(&*store, &name).await?);
        }
        let mut other = None;
        let mut unreadable = None;
        for node in store.nodes(&name).await? {
            let file = match stored::applied(&node) {
                Applied::Known(document) => document.file(SETTINGS),
                Applied::Nothing => None,
                Applied::Unreadable => {
                    unreadable = Some(node.name.clone());
                    None
                }
            };
            let Some(file) = file else { continue };
            let settings = Redacted::new(String::from_utf8_lossy(&file.content).into_owned());
            let definitions = context.certificates(&name).of(&node.name)?.map(|it| it.definitions).unwrap_or_default();
            match definitions.into_iter().find(|definition| definition.name == CERTIFICATE) {
                Some(found) if found.ca == ca => return Ok(Self { file: format!("{name}.ovpn"), settings }),
                found => other = found.map(|found| found.ca),
            }
        }
        Err(match other {
            Some(other) => Failure::usage(
                format!("the OpenVPN server of {name} trusts the CA `{other}`"),
                format!("use `muster ca issue {other}`"),
            ),
            None if let Some(node) = unreadable => Failure::usage(
                format!("the recorded configuration of {node} cannot be read"),
                "run `muster up`, which records it again",
            ),
            None => Failure::usage(
                format!("{name} has no OpenVPN server"),
                "add a group with `recipe: openvpn`, and run `muster up`",
            ),
        })
    }

    pub(super) fn with(&self, authorities: &str, certificate: &str, key: &Redacted<String>) -> String {
        let (settings, key) = (self.settings.expose().trim_end(), key.expose());
        format!("{settings}\n<ca>\n{authorities}</ca>\n<cert>\n{certificate}</cert>\n<key>\n{key}</key>\n")
    }
}
