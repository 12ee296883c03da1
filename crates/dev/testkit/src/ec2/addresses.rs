//! Elastic IP addresses in the model of EC2.

use super::resource::element;
use super::{Answer, Ec2, Parameters};

impl Ec2 {
    pub(super) fn allocate_address(&mut self, request: &Parameters) -> String {
        let public = self.address(91);
        let address = self.add("address", "eipalloc", request).set("publicIp", &public);
        address.tags = request.tags_for("elastic-ip");
        element("allocationId", &address.id) + &element("publicIp", &public)
    }

    /// The association has the id of the allocation.
    pub(super) fn associate_address(&mut self, request: &Parameters) -> Answer {
        let (id, instance) = (request.get("AllocationId"), request.get("InstanceId"));
        let public = self.find(id)?.get("publicIp").to_owned();
        self.find(instance)?.set("ipAddress", &public);
        self.find(id)?.set("instanceId", instance).set("associationId", id);
        Ok(String::new())
    }

    pub(super) fn disassociate_address(&mut self, request: &Parameters) -> Answer {
        let public = self.address(91);
        let address = self.find(request.get("AssociationId"))?;
        let instance = address.get("instanceId").to_owned();
        address.set("instanceId", "").set("associationId", "");
        self.find(&instance)?.set("ipAddress", &public);
        Ok(String::new())
    }

    pub(super) fn fixed_address_of(&self, instance: &str) -> Option<String> {
        let found = self.resources.iter().find(|found| found.kind == "address" && found.get("instanceId") == instance);
        found.map(|address| address.get("publicIp").to_owned())
    }
}
