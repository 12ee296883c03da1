//! The calls that change something in the model of EC2, apart from launching instances.

use super::resource::element;
use super::{Answer, Ec2, Parameters, Resource};

impl Ec2 {
    pub(super) fn order(&mut self, request: &Parameters) -> Answer {
        let instance = request.get("InstanceId");
        match request.get("Action") {
            action if action.ends_with("Instances") => return self.change(action, request.get("InstanceId.1")),
            "GetConsoleOutput" => return Ok(element("output", self.find(instance)?.get("console"))),
            "AllocateAddress" => return Ok(self.allocate_address(request)),
            "AssociateAddress" => return self.associate_address(request),
            "DisassociateAddress" => return self.disassociate_address(request),
            "CreateVolume" => return self.create_volume(request),
            "AttachVolume" => return self.attach_volume(request),
            "DetachVolume" => return self.detach_volume(request),
            "ModifyInstanceAttribute" if !request.get("BlockDeviceMapping.1.DeviceName").is_empty() => {
                return self.modify_mapping(request);
            }
            "ModifyInstanceAttribute" if !request.get("GroupId.1").is_empty() => return self.set_groups(request),
            "ModifyInstanceCreditSpecification" => {
                let field = |name: &str| request.get(&format!("InstanceCreditSpecification.1.{name}"));
                self.find(field("InstanceId"))?.set("cpuCredits", field("CpuCredits"));
            }
            "ModifyInstanceAttribute" => {
                self.find(instance)?.set("shutdown", request.get("InstanceInitiatedShutdownBehavior.Value"));
            }
            "ModifyInstanceMetadataOptions" => {
                self.find(instance)?.set("metadataOptions/instanceMetadataTags", request.get("InstanceMetadataTags"));
            }
            "CreateTags" | "DeleteTags" => {
                for id in request.list("ResourceId.#") {
                    let tags = &mut self.find(id)?.tags;
                    tags.remove(request.get("Tag.1.Key"));
                    tags.extend(request.tags(""));
                }
            }
            "CreateSecurityGroup" => {
                let name = request.get("GroupName");
                require(self.resources.iter().all(|found| found.get("groupName") != name), "InvalidGroup.Duplicate")?;
                self.add("security-group", "sg", request).set("groupName", name).set("vpcId", request.get("VpcId"));
            }
            "AuthorizeSecurityGroupIngress" => {
                require(self.find(request.get("GroupId"))?.rules.insert(rule(request)), "InvalidPermission.Duplicate")?;
            }
            "RevokeSecurityGroupIngress" => {
                require(self.find(request.get("GroupId"))?.rules.remove(&rule(request)), "InvalidPermission.NotFound")?;
            }
            "CreateImage" => {
                let image = self.add("image", "ami", request);
                image.fields = Resource::image(&image.id, "self", request.get("Name"), "2026-04-04").fields;
                let id = image.set("sourceInstanceId", instance).id.clone();
                self.add("snapshot", "snap", request).set("imageId", &id);
            }
            "DeregisterImage" => {
                let (id, with_snapshots) = (request.get("ImageId"), request.get("DeleteAssociatedSnapshots") == "true");
                self.resources
                    .retain(|found| !(with_snapshots && found.kind == "snapshot" && found.get("imageId") == id));
                self.delete(id)?;
            }
            "DeleteSecurityGroup" => self.delete(request.get("GroupId"))?,
            "DeleteVolume" => self.delete(request.get("VolumeId"))?,
            "DeleteNetworkInterface" => self.delete(request.get("NetworkInterfaceId"))?,
            "ReleaseAddress" => self.delete(request.get("AllocationId"))?,
            "DeleteKeyPair" => self.delete(request.get("KeyPairId"))?,
            "CancelSpotInstanceRequests" => {
                self.find(request.get("SpotInstanceRequestId.1"))?.set("state", "cancelled");
            }
            _ => return Err("InvalidAction".to_owned()),
        }
        Ok(String::new())
    }

    fn delete(&mut self, id: &str) -> Result<(), String> {
        require(self.find(id)?.get("instanceId").is_empty(), "VolumeInUse")?;
        require(self.find(id)?.get("status") != "in-use", "VolumeInUse")?;
        let mut users = self.resources.iter().filter(|found| found.request.security_groups().contains(&id));
        require(users.all(|user| user.state() == "terminated"), "DependencyViolation")?;
        self.resources.retain(|found| found.id != id);
        Ok(())
    }
}

fn require(condition: bool, code: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(code.to_owned()) }
}

fn rule(request: &Parameters) -> String {
    let field = |name, key: &str| element(name, request.get(&format!("IpPermissions.1.{key}")));
    let source = match request.get("IpPermissions.1.Groups.1.GroupId") {
        "" => element(
            "ipRanges/item",
            &(field("cidrIp", "IpRanges.1.CidrIp") + &field("description", "IpRanges.1.Description")),
        ),
        id => element("groups/item", &(element("groupId", id) + &field("description", "Groups.1.Description"))),
    };
    element(
        "item",
        &[field("ipProtocol", "IpProtocol"), field("fromPort", "FromPort"), field("toPort", "ToPort"), source].concat(),
    )
}
