//! Allocates Elastic IP addresses for nodes, attaches and releases them.

use std::net::IpAddr;

use async_trait::async_trait;
use muster_aws::Xml;
use muster_cloud::{CloudMachine, NAME_TAG, SCOPE_TAG};
use muster_provider::{FixedAddress, FixedAddresses, MachineState, ProviderError};
use muster_types::{MachineId, NodeName};

use crate::Result;
use crate::api::VISIBLE_WITHIN;
use crate::errors::ApiError;
use crate::provider::Ec2Provider;
use crate::query::{Query, tags_of};

/// Exists from the first allocation on.
const NOTE: &str = "fixed-addresses";
const LIST: &str = "DescribeAddresses";
const SET: &str = "addressesSet";

impl Ec2Provider {
    /// Some clouds ignore filters.
    fn own_address(&self, item: &Xml) -> Option<FixedAddress> {
        let tags = tags_of(item);
        tags.get(SCOPE_TAG).filter(|scope| *scope == self.region.scope.id())?;
        Some(FixedAddress {
            id: item.text("allocationId").to_owned(),
            node: NodeName::new(tags.get(NAME_TAG)?.as_str()).ok()?,
            address: item.text("publicIp").parse().ok()?,
            machine: Some(item.text("instanceId")).filter(|id| !id.is_empty()).map(MachineId::new),
        })
    }

    /// The call has no client token. A second address that a lost reply leaves has the tags, and the next plan releases it.
    async fn allocate(&self, node: &NodeName) -> Result<(String, Option<IpAddr>)> {
        let mut tags = self.region.tags();
        tags.insert(NAME_TAG.to_owned(), node.to_string());
        let query = Query::new("AllocateAddress").with("Domain", "vpc").tagging("elastic-ip", &tags);
        let answer = self.region.api.call(&query).await.map_err(|failed| {
            failed.error.hint("check the permissions and the quota, or write `fixed_address: false` under `vpn`")
        })?;
        Ok((answer.text("allocationId").to_owned(), answer.text("publicIp").parse().ok()))
    }

    async fn wait_for_address(&self, machine: &MachineId, is_new: impl Fn(IpAddr) -> bool + Send + Sync) -> Result<()> {
        self.listing.expect_change();
        let is_settled = |found: Option<&CloudMachine>| {
            found.is_none_or(|found| {
                found.public.is_some_and(&is_new)
                    || !matches!(found.machine.state, MachineState::Creating | MachineState::Running)
            })
        };
        let late = |_| ProviderError::temporary("change an address", "the machine is not listed with its new address");
        tokio::time::timeout(VISIBLE_WITHIN, self.listing.until(machine, is_settled)).await.map_err(late)?.map(drop)
    }
}

#[async_trait]
impl FixedAddresses for Ec2Provider {
    async fn fixed_addresses(&self) -> Result<Vec<FixedAddress>> {
        if self.region.notes.get(NOTE).is_none() {
            return Ok(Vec::new());
        }
        let items = self.region.api.items(&self.region.own(LIST), SET).await?;
        Ok(items.iter().filter_map(|item| self.own_address(item)).collect())
    }

    async fn attach_address(&self, node: &NodeName, machine: &MachineId) -> Result<()> {
        self.region.notes.mark(NOTE)?;
        let attached = self.region.api.items(&Query::new(LIST).filter("instance-id", &[machine]), SET).await?;
        if let Some(item) = attached.iter().find(|item| item.text("instanceId") == machine.as_str()) {
            let Some(own) = self.own_address(item) else { return Ok(()) };
            return self.wait_for_address(machine, |listed| listed == own.address).await;
        }

        let (id, address) = match self.fixed_addresses().await?.into_iter().find(|found| found.node == *node) {
            Some(found) => (found.id, Some(found.address)),
            None => self.allocate(node).await?,
        };
        let query = Query::new("AssociateAddress").with("AllocationId", id).with("InstanceId", machine);
        // The instance may answer before EC2 counts it as running.
        let is_early = |error: &ApiError| {
            error.is_not_found() || ["IncorrectInstanceState", "InvalidInstanceID"].contains(&error.code.as_str())
        };
        self.region.api.call_while(&query, is_early).await?;
        self.wait_for_address(machine, |listed| Some(listed) == address).await
    }

    async fn release_address(&self, address: &FixedAddress) -> Result<()> {
        let api = &self.region.api;
        let items = api.items(&self.region.own(LIST), SET).await?;
        let Some(item) = items.iter().find(|item| item.text("allocationId") == address.id) else { return Ok(()) };

        let association = Some(item.text("associationId")).filter(|id| !id.is_empty());
        let detaching = association.map(|id| Query::new("DisassociateAddress").with("AssociationId", id));
        for query in detaching.into_iter().chain([Query::new("ReleaseAddress").with("AllocationId", &address.id)]) {
            match api.call_while(&query, |error| error.code == "InvalidIPAddress.InUse").await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {}
            }
        }
        let Some(machine) = self.own_address(item).and_then(|own| own.machine) else { return Ok(()) };
        self.wait_for_address(&machine, |listed| listed != address.address).await
    }
}
