//! The calls of the model of EC2 that create volumes, and attach and detach them.

use super::resource::element;
use super::{Answer, Ec2, Parameters};

impl Ec2 {
    pub(super) fn create_volume(&mut self, request: &Parameters) -> Answer {
        let token = request.get("ClientToken");
        match self.resources.iter().find(|found| found.kind == "volume" && found.get("clientToken") == token) {
            Some(earlier) if earlier.request != *request => Err("IdempotentParameterMismatch".to_owned()),
            Some(earlier) => Ok(element("volumeId", &earlier.id)),
            None => {
                let volume = self.add("volume", "vol", request);
                volume.request = request.clone();
                volume.set("clientToken", token).set("size", request.get("Size")).set("status", "available");
                Ok(element("volumeId", &volume.id))
            }
        }
    }

    pub(super) fn attach_volume(&mut self, request: &Parameters) -> Answer {
        let (instance, device) = (request.get("InstanceId"), request.get("Device"));
        let zone = self.find(instance)?.get("placement/availabilityZone").to_owned();
        let is_taken =
            self.resources.iter().any(|found| found.get("attachedTo") == instance && found.get("device") == device);
        let volume = self.find(request.get("VolumeId"))?;
        match volume.get("status") {
            "in-use" => return Err("VolumeInUse".to_owned()),
            _ if is_taken => return Err("InvalidParameterValue".to_owned()),
            _ if volume.request.get("AvailabilityZone") != zone => return Err("InvalidVolume.ZoneMismatch".to_owned()),
            _ => {}
        }
        let attachment = element("device", device) + &element("status", "attached");
        volume.set("status", "in-use").set("attachedTo", instance).set("device", device);
        volume.set("attachmentSet", &element("item", &attachment));
        Ok(String::new())
    }

    pub(super) fn detach_volume(&mut self, request: &Parameters) -> Answer {
        let volume = self.find(request.get("VolumeId"))?;
        if volume.get("status") != "in-use" {
            return Err("IncorrectState".to_owned());
        }
        volume.set("status", "available").set("attachedTo", "").set("attachmentSet", "").set("instanceId", "");
        Ok(String::new())
    }

    /// Makes a volume end with its instance.
    pub(super) fn modify_mapping(&mut self, request: &Parameters) -> Answer {
        let (instance, device) = (request.get("InstanceId"), request.get("BlockDeviceMapping.1.DeviceName"));
        let mut volumes = self.resources.iter_mut();
        let volume = volumes.find(|found| found.get("attachedTo") == instance && found.get("device") == device);
        let ends = request.get("BlockDeviceMapping.1.Ebs.DeleteOnTermination") == "true";
        volume.ok_or("InvalidInstanceAttributeValue")?.set("instanceId", if ends { instance } else { "" });
        Ok(String::new())
    }
}
