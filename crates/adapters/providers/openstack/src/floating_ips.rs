//! Gives a port a floating IP: a new one, or an unused one that the project already has.

use muster_provider::ProviderError;
use serde_json::json;

use crate::api::{Api, ApiError, Service};
use crate::project::Project;
use crate::resources::{self, Item, Kind, Label};
use crate::settings::FloatingIp;

/// The description of an address that we allocated and were not allowed to delete.
const SET_ASIDE: &str = "allocated by muster, unused";

/// Where a node's floating IP comes from.
#[derive(Debug, Clone)]
pub(crate) struct Pool {
    /// The id of the external network.
    pub(crate) network: String,
    pub(crate) choice: FloatingIp,
}

impl Pool {
    /// Whether a node may take this existing address.
    pub(crate) fn offers(&self, address: &Item) -> bool {
        let is_allowed = match self.choice {
            FloatingIp::Address(wanted) => address.floating_ip_address == wanted.to_string(),
            FloatingIp::Reuse => address.label().is_none(),
            _ => address.description.as_deref() == Some(SET_ASIDE),
        };
        is_allowed && address.port_id.is_none() && address.floating_network_id == self.network
    }

    /// Returns the address. One of the user's gets no label, so it is only detached when the port is deleted.
    pub(crate) async fn attach(&self, project: &Project, label: &Label, port: &str) -> Result<String, ApiError> {
        let api = &project.api;
        let choosing = project.choosing_address.lock().await;
        if let Some(unused) = resources::list(api, &[Kind::FloatingIp], None).await?.iter().find(|ip| self.offers(ip)) {
            let mut fields = json!({ "port_id": port });
            if unused.description.as_deref() == Some(SET_ASIDE) {
                fields["description"] = label.to_string().into();
            }
            let call = api.call(Service::Neutron, "attach a floating IP", &["floatingips", &unused.id]);
            let update = call.clone().if_revision(unused.revision_number).put(json!({ "floatingip": fields }));
            // The retry after a lost response fails because the first attempt has changed the revision.
            if let Err(error) = update.send().await
                && call.read::<Item>("floatingip").await?.port_id.as_deref() != Some(port)
            {
                return Err(error);
            }
            return Ok(unused.floating_ip_address.clone());
        }
        drop(choosing);
        if let FloatingIp::Address(address) = self.choice {
            let message = format!("{address} is in use, or is not a floating IP of the project");
            let hint = "`openstack floating ip list` shows the addresses; each serves one node";
            return Err(ProviderError::permanent("attach a floating IP", message).hint(hint).into());
        }
        let fields = json!({ "floating_network_id": self.network, "port_id": port });
        let created = project.create(Kind::FloatingIp, label, fields).await;
        created.map(|address| address.floating_ip_address).map_err(|mut error| {
            match error.code {
                Some(403) => {
                    "use the project's existing addresses with `floating_ip: reuse`".clone_into(&mut error.hint);
                }
                Some(404) => "connect the network to the external one with a router".clone_into(&mut error.hint),
                _ => {}
            }
            error
        })
    }
}

/// Detaches an address and marks it for later nodes. Returns the address.
pub(crate) async fn set_aside(api: &Api, id: &str) -> Result<String, ApiError> {
    let body = json!({ "floatingip": { "port_id": null, "description": SET_ASIDE } });
    let call = api.call(Service::Neutron, "detach a floating IP", &["floatingips", id]).put(body);
    Ok(call.read::<Item>("floatingip").await?.floating_ip_address)
}
