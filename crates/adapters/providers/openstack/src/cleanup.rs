//! Removes what belongs to a server or to a cluster, and verifies that it is gone.

use async_trait::async_trait;
use muster_cloud::{Leftovers, SCOPE_TAG, remove_all};
use muster_provider::{ProviderError, Resource};
use muster_types::MachineId;

use crate::actions::{self, Goal};
use crate::api::{ApiError, unless};
use crate::floating_ips;
use crate::poll::ABANDONED_AFTER;
use crate::project::Project;
use crate::resources::{self, Item, Kind, Label};
use crate::servers::{self, PORT_KEY, Server, VOLUME_KEY};

/// The resources with a label; with the label of a cluster, also those of its nodes.
struct Selection<'a> {
    project: &'a Project,
    kinds: &'a [Kind],
    label: &'a Label,
}

impl Project {
    pub(crate) async fn remove_server(&self, server: &Server) -> Result<(), ProviderError> {
        actions::reach(&self.api, &MachineId::new(&server.id), Goal::Deleted).await?;
        if server.volumes.iter().any(|volume| volume["id"].as_str() != server.get(VOLUME_KEY)) {
            Box::pin(self.remove_added_volumes(&server.id)).await?;
        }
        let Some(label) = Label::of_server(server) else { return Ok(()) };
        let kinds = Kind::of_server(server.get(VOLUME_KEY).is_some());
        let items = resources::list(&self.api, kinds, Some(&label)).await?;
        // After a very late request, another server can have the same label.
        if self.attached_server(&items).await?.is_some() {
            return Ok(());
        }
        for volume in items.iter().filter(|item| item.persists()) {
            self.warn(format!("the volume {} of {} is kept because of `volume_persist`", volume.id, label.node));
        }
        self.remove_labelled(kinds, &label).await
    }

    pub(crate) async fn remove_labelled(&self, kinds: &[Kind], label: &Label) -> Result<(), ProviderError> {
        remove_all(&Selection { project: self, kinds, label }).await
    }

    /// Removes everything of a cluster that has no servers.
    pub(crate) async fn remove_scope(&self, scope: &str) -> Result<(), ProviderError> {
        let ports = resources::of_scope(&self.api, &[Kind::Port], scope).await?;
        if let Some(server) = self.attached_server(&ports).await? {
            let message = format!("the server {} is not listed with the cluster's tag, but uses its port", server.id);
            let hint =
                "run the command again; if the server's tags were changed, delete it with `openstack server delete`";
            return Err(ProviderError::temporary("remove the cluster's ports", message).hint(hint));
        }
        self.remove_labelled(&Kind::ALL, &Label { scope: scope.to_owned(), ..Label::default() }).await
    }

    /// Lists what remains of interrupted commands, and of servers that were deleted by other means.
    pub(crate) async fn abandoned(&self, scope: &str) -> Result<Vec<Item>, ProviderError> {
        let items = resources::of_scope(&self.api, Kind::of_server(true), scope).await?;
        let servers = servers::with_metadata(&self.api, SCOPE_TAG, scope).await?;
        let is_used = |item: &Item| {
            let id = Some(item.port_id.as_deref().unwrap_or(&item.id));
            // A floating IP that somebody has moved to another port stays as long as its server.
            let is_moved = |server| item.port_id.is_some() && Label::of_server(server) == item.label();
            servers.iter().any(|server| server.get(PORT_KEY) == id || server.get(VOLUME_KEY) == id || is_moved(server))
        };
        let unused: Vec<&Item> = items.iter().filter(|item| !is_used(item) && !item.persists()).collect();
        let mut abandoned = Vec::new();
        for item in &unused {
            let related = unused.iter().filter(|other| other.description == item.description);
            let related: Vec<Item> = related.map(|other| (*other).clone()).collect();
            // Lists of servers may be incomplete.
            if let Some(server) = item.added_to()
                && servers::get(&self.api, server).await?.is_some()
            {
                continue;
            }
            let is_recent = related.iter().any(|other| self.api.age(&other.created_at) < ABANDONED_AFTER);
            if !is_recent && !self.is_attached(&related).await? {
                abandoned.push((*item).clone());
            }
        }
        Ok(abandoned)
    }

    /// Removes those of these resources that are still abandoned.
    pub(crate) async fn remove_abandoned(&self, scope: &str, ids: &[&str]) -> Result<(), ProviderError> {
        let mut items = self.abandoned(scope).await?;
        items.retain(|item| ids.contains(&item.id.as_str()));
        if self.attached_server(&items).await?.is_none() {
            for item in &items {
                self.remove_item(item.kind, &item.id).await?;
            }
        }
        Ok(())
    }

    /// Like `attached_server`, but changes nothing.
    async fn is_attached(&self, items: &[Item]) -> Result<bool, ProviderError> {
        for port in items.iter().filter(|item| !item.device_id.is_empty()) {
            if servers::get(&self.api, &port.device_id).await?.is_some_and(|server| !server.is_deleted()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A server that uses one of these ports. Lists do not prove that there is none: they omit cells that are down.
    /// Completes the removal of our soft-deleted servers, which can only be found this way.
    pub(crate) async fn attached_server(&self, items: &[Item]) -> Result<Option<Server>, ProviderError> {
        for port in items.iter().filter(|item| !item.device_id.is_empty()) {
            match servers::get(&self.api, &port.device_id).await? {
                Some(server) if !server.is_deleted() => return Ok(Some(server)),
                Some(server) if Label::of_server(&server) == port.label() => {
                    actions::reach(&self.api, &MachineId::new(server.id), Goal::Deleted).await?;
                }
                _ => {}
            }
        }
        Ok(None)
    }

    pub(crate) async fn remove_item(&self, kind: Kind, id: &str) -> Result<(), ProviderError> {
        let names = kind.names();
        let call = self.api.call(names.service, "delete a resource", &[names.path, id]);
        match call.clone().delete().await {
            Err(ApiError { code: Some(403), .. }) if kind == Kind::FloatingIp => {
                let address = floating_ips::set_aside(&self.api, id).await?;
                self.warn(format!(
                    "the cloud does not allow deleting the floating IP {address}: it stays in the project, detached, \
                     and the next node will use it"
                ));
                Ok(())
            }
            // Newer versions of Neutron refuse to delete a port until Nova has detached it.
            Err(error @ ApiError { code: Some(403), .. }) if kind == Kind::Port => {
                let port = self.api.call(names.service, "read the port", &[names.path, id]).read("port").await;
                match unless(&[404], port)? {
                    Some(Item { device_id, .. }) if !device_id.is_empty() => Err(ProviderError::temporary(
                        "delete the port",
                        format!("it is attached to {device_id}: {}", error.message),
                    )),
                    _ => Ok(call.delete().await?),
                }
            }
            Err(error @ ApiError { code: Some(400), .. }) if kind == Kind::Volume => {
                let volume = self.api.call(names.service, "read the volume", &[names.path, id]).read("volume").await;
                let Some(Item { status, .. }) = unless(&[404], volume)? else { return Ok(()) };
                let (operation, message) = ("delete the volume", format!("it is {status}, and {}", error.message));
                Err(match status.as_str() {
                    "error_deleting" => ProviderError::permanent(operation, message)
                        .hint("only the cloud's administrators can delete a volume in this state"),
                    // It stays attached for a while after its server is gone.
                    _ => ProviderError::temporary(operation, message),
                })
            }
            result => Ok(result?),
        }
    }
}

/// `None` for what is not ours to remove.
pub(crate) fn resource(item: Item) -> Option<Resource> {
    let label = item.label().filter(|_| !item.persists())?;
    Some(Resource { scope: label.scope, kind: item.kind.names().noun, id: item.id })
}

#[async_trait]
impl Leftovers for Selection<'_> {
    async fn find(&self) -> Result<Vec<Resource>, ProviderError> {
        let items = if self.label.token.is_empty() {
            resources::of_scope(&self.project.api, self.kinds, &self.label.scope).await?
        } else {
            resources::list(&self.project.api, self.kinds, Some(self.label)).await?
        };
        Ok(items.into_iter().filter_map(resource).collect())
    }

    async fn remove(&self, resource: &Resource) -> Result<(), ProviderError> {
        let kind = Kind::ALL.into_iter().find(|kind| kind.names().noun == resource.kind).expect("`find` has named it");
        self.project.remove_item(kind, &resource.id).await
    }
}
