//! The life of instances in the model of EC2.

use std::net::Ipv4Addr;
use std::time::Duration;

use super::resource::{STATE, element};
use super::{Answer, Ec2, Parameters, Resource};

const LAUNCH_EVERY: Duration = Duration::from_millis(500);
const USER_DATA_BYTES_MAX: usize = 16 << 10;

impl Ec2 {
    pub(super) fn run_instance(&mut self, request: &Parameters) -> Answer {
        if self.limits_rate && self.refilled > self.now + 4 * LAUNCH_EVERY {
            return Err("RequestLimitExceeded".to_owned());
        }
        self.refilled = self.refilled.max(self.now) + LAUNCH_EVERY;
        let subnet = [request.get("SubnetId"), request.get("NetworkInterface.1.SubnetId")].concat();
        let (zone, token) = (self.find(&subnet)?.get("availabilityZone").to_owned(), request.get("ClientToken"));
        // A token holds for one zone only.
        let is_same =
            |found: &&Resource| found.get("clientToken") == token && found.get("placement/availabilityZone") == zone;
        match self.resources.iter().find(is_same) {
            Some(earlier) if earlier.request != *request => return Err("IdempotentParameterMismatch".to_owned()),
            Some(earlier) if earlier.state() == "terminated" => return Err("IdempotentInstanceTerminated".to_owned()),
            Some(earlier) => return Ok(element("instancesSet", &earlier.xml())),
            None => {}
        }
        if token.len() > 64 || request.get("UserData").len() / 4 * 3 > USER_DATA_BYTES_MAX {
            return Err("InvalidParameterValue".to_owned());
        }
        for id in request.security_groups().into_iter().chain([request.get("ImageId")]) {
            self.find(id)?;
        }
        if self.full.contains(&format!("{} {zone}", request.get("InstanceType"))) {
            return Err("InsufficientInstanceCapacity".to_owned());
        }
        let (now, private, public) = (self.now, self.address(92), self.public_address(request));
        let (vpc, groups) = (self.find(&subnet)?.get("vpcId").to_owned(), self.group_set(&request.security_groups())?);
        let instance = self.add("instance", "i", request);
        instance.set("vpcId", &vpc).set("groupSet", &groups);
        instance.set("cpuCredits", request.get("CreditSpecification.CpuCredits"));
        (instance.request, instance.changed) = (request.clone(), now);
        instance.set(STATE, "pending").set("clientToken", token).set("placement/availabilityZone", &zone);
        instance.set("imageId", request.get("ImageId")).set("instanceType", request.get("InstanceType"));
        instance.set("privateIpAddress", &private).set("cpuOptions/coreCount", "2");
        instance.set("instanceLifecycle", request.get("InstanceMarketOptions.MarketType"));
        instance.set("shutdown", request.get("InstanceInitiatedShutdownBehavior"));
        instance.set("metadataOptions/instanceMetadataTags", request.get("MetadataOptions.InstanceMetadataTags"));
        // The response has no public address yet.
        let (id, answer) = (instance.id.clone(), element("instancesSet", &instance.xml()));
        instance.set("ipAddress", &public);
        let deletes_disk = request.get("BlockDeviceMapping.1.Ebs.DeleteOnTermination") == "true";
        self.add("volume", "vol", request).set("instanceId", if deletes_disk { &id } else { "" });
        self.add("network-interface", "eni", request).set("instanceId", &id);
        if request.get("InstanceMarketOptions.MarketType") == "spot" {
            self.add("spot-instances-request", "sir", request).set("instanceId", &id).set("state", "active");
        }
        Ok(answer)
    }

    fn group_set(&mut self, ids: &[&str]) -> Answer {
        let mut items = String::new();
        for id in ids {
            items +=
                &element("item", &(element("groupId", id) + &element("groupName", self.find(id)?.get("groupName"))));
        }
        Ok(items)
    }

    /// Replaces the security groups of an instance, also in its request.
    pub(super) fn set_groups(&mut self, request: &Parameters) -> Answer {
        let ids = request.list("GroupId.#");
        let groups = self.group_set(&ids)?;
        let launch = &mut self.find(request.get("InstanceId"))?.set("groupSet", &groups).request.0;
        launch.retain(|key, _| !key.contains("SecurityGroupId."));
        launch.extend(ids.iter().zip(1..).map(|(id, number)| (format!("SecurityGroupId.{number}"), (*id).to_owned())));
        Ok(String::new())
    }

    /// Carries out `StartInstances`, `StopInstances`, `RebootInstances` or `TerminateInstances`.
    pub fn change(&mut self, action: &str, id: &str) -> Answer {
        let request = self.find(id)?.request.clone();
        let fixed = self.fixed_address_of(id);
        let (now, public) = (self.now, fixed.clone().unwrap_or_else(|| self.public_address(&request)));
        let instance = self.find(id)?;
        match (action.trim_end_matches("Instances"), instance.state()) {
            ("Start", "pending" | "running")
            | ("Stop", "stopping" | "stopped")
            | ("Terminate", "shutting-down" | "terminated") => {}
            ("Start", "stopped") => instance.set(STATE, "pending").set("ipAddress", &public).changed = now,
            ("Stop", "running") => {
                instance.set(STATE, "stopping").set("ipAddress", &fixed.unwrap_or_default()).changed = now;
            }
            ("Terminate", _) => {
                instance
                    .set(STATE, "shutting-down")
                    .set("stateReason/message", "Client.UserInitiatedShutdown")
                    .changed = now;
            }
            ("Reboot", "running") => instance.boots += 1,
            _ => return Err("IncorrectInstanceState".to_owned()),
        }
        Ok(String::new())
    }

    pub(super) fn advance(&mut self, now: Duration) {
        self.now = now;
        let mut ended = Vec::new();
        for instance in
            self.resources.iter_mut().filter(|found| found.kind == "instance" && found.changed + self.boot <= now)
        {
            match instance.state() {
                "pending" => instance.set(STATE, "running").boots += 1,
                "stopping" => instance.set(STATE, "stopped").changed = now,
                "shutting-down" => ended.push(instance.set(STATE, "terminated").id.clone()),
                _ => {}
            }
        }
        let addresses = self.resources.iter_mut().filter(|found| found.kind == "address");
        for address in addresses.filter(|found| ended.iter().any(|id| id == found.get("instanceId"))) {
            address.set("instanceId", "").set("associationId", "");
        }
        self.resources
            .retain(|found| found.kind == "instance" || !ended.iter().any(|id| id == found.get("instanceId")));
        for volume in self.resources.iter_mut().filter(|found| ended.iter().any(|id| id == found.get("attachedTo"))) {
            volume.set("status", "available").set("attachedTo", "").set("attachmentSet", "");
        }
    }

    fn public_address(&mut self, request: &Parameters) -> String {
        if request.get("NetworkInterface.1.AssociatePublicIpAddress") == "false" {
            String::new()
        } else {
            self.address(91)
        }
    }

    /// In the networks of `CloudMachines`.
    pub(super) fn address(&mut self, network: u8) -> String {
        self.ids += 1;
        Ipv4Addr::from(u32::from(Ipv4Addr::new(10, network, 1, 0)) + self.ids).to_string()
    }
}
