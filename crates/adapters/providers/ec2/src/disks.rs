//! Adds EBS volumes to instances, and removes them.

use async_trait::async_trait;
use muster_aws::Xml;
use muster_cloud::SCOPE_TAG;
use muster_provider::{Abandoned, AbandonedPurpose, Disk, Disks, ProviderError, Resource};
use muster_types::{ByteSize, MachineId, Timestamp};

use crate::Result;
use crate::api::until_visible;
use crate::errors::ApiError;
use crate::instances::ENCRYPTED_TAG;
use crate::notes::short;
use crate::query::{Query, tags_of};
use crate::region::Region;

const MACHINE_TAG: &str = "muster.machine";
const DISK_TAG: &str = "muster.disk";
const ATTACH: &str = "add a disk";

fn disk(volume: &Xml) -> Disk {
    Disk {
        name: tags_of(volume).remove(DISK_TAG).unwrap_or_default(),
        size: ByteSize(volume.text("size").parse::<u64>().unwrap_or_default() << 30),
        // As NVMe devices report it.
        serial: volume.text("volumeId").replace('-', ""),
    }
}

/// The note with the client token of a volume that may not be listed yet.
fn note(id: &MachineId, name: &str) -> String {
    format!("disk-{}", short(&format!("{id} {name}")))
}

fn is_early(error: &ApiError) -> bool {
    error.is_not_found() || error.code == "IncorrectState"
}

impl Region {
    async fn volumes(&self, id: &MachineId) -> Result<Vec<Xml>> {
        let query = self.own("DescribeVolumes").having_tag(MACHINE_TAG, id.as_str());
        let mut volumes = self.api.items(&query, "volumeSet").await?;
        // Some clouds ignore filters.
        volumes.retain(|volume| tags_of(volume).get(MACHINE_TAG).is_some_and(|own| own == id.as_str()));
        volumes.retain(|volume| !matches!(volume.text("status"), "deleting" | "deleted"));
        Ok(volumes)
    }

    async fn volume(&self, id: &MachineId, name: &str) -> Result<Option<Xml>> {
        Ok(self.volumes(id).await?.into_iter().find(|volume| disk(volume).name == name))
    }

    /// Waits until the volume is listed in a state that does not change by itself.
    async fn settled(&self, id: &MachineId, name: &str, is_wanted: fn(&Xml) -> bool) -> Result<Xml> {
        let mut backoff = until_visible();
        loop {
            let status = match self.volume(id, name).await? {
                Some(volume) if is_wanted(&volume) => return Ok(volume),
                Some(volume) => volume.text("status").to_owned(),
                None => "not listed".to_owned(),
            };
            if status == "error" || !backoff.wait().await {
                let error = ProviderError::temporary("wait for a disk", format!("the volume {name} is {status}"));
                return Err(error.machine(id));
            }
        }
    }

    pub(crate) async fn instance(&self, id: &MachineId) -> Result<Xml> {
        let instances = self.api.instances(self.own("DescribeInstances").filter("instance-id", &[id])).await?;
        let instance = instances.into_iter().find(|instance| instance.text("instanceId") == id.as_str());
        instance.ok_or_else(|| ProviderError::temporary("find", "the machine is not listed").machine(id))
    }

    async fn delete_on_termination(&self, id: &MachineId, volume: &Xml, deletes: bool) -> Result<()> {
        let query = Query::new("ModifyInstanceAttribute")
            .with("InstanceId", id)
            .with_some("BlockDeviceMapping.1.DeviceName", attachment(volume).map(|found| found.text("device")))
            .with("BlockDeviceMapping.1.Ebs.DeleteOnTermination", deletes);
        self.api.call_while(&query, |error| error.code == "InvalidInstanceAttributeValue").await?;
        Ok(())
    }

    /// Before an instance is terminated. The disks of one that is gone already stay.
    pub(crate) async fn delete_disks_with(&self, id: &MachineId) -> Result<()> {
        let is_on_machine = |volume: &Xml| {
            attachment(volume).is_some_and(|found| ["", id.as_str()].contains(&found.text("instanceId")))
        };
        for volume in unless_unsupported(self.volumes(id).await)? {
            if is_attached(&volume) && is_on_machine(&volume) {
                self.delete_on_termination(id, &volume, true).await?;
            }
        }
        Ok(())
    }

    /// The added disks that are attached to no instance.
    pub(crate) async fn abandoned_disks(&self) -> Result<Vec<Abandoned>> {
        let listed = self.api.items(&self.own("DescribeVolumes"), "volumeSet").await.map_err(ProviderError::from);
        let abandoned = |volume: Xml| {
            let mut tags = tags_of(&volume);
            let scope = tags.remove(SCOPE_TAG).filter(|scope| scope == self.scope.id())?;
            let is_being_added =
                self.notes.get(&note(&MachineId::new(tags.get(MACHINE_TAG)?), tags.get(DISK_TAG)?)).is_some();
            let resource = Resource { scope, kind: "volume", id: volume.text("volumeId").to_owned() };
            (volume.text("status") == "available" && !is_being_added)
                .then_some(Abandoned { resource, purpose: AbandonedPurpose::DataDisk })
        };
        Ok(unless_unsupported(listed)?.into_iter().filter_map(abandoned).collect())
    }

    async fn create_volume(&self, id: &MachineId, name: &str, size: ByteSize, instance: &Xml) -> Result<()> {
        let token =
            self.notes.get(&note(id, name)).unwrap_or_else(|| short(&format!("{id} {name} {}", Timestamp::now())));
        self.notes.set(&note(id, name), &token)?;
        let mut tags = self.tags();
        tags.extend([(MACHINE_TAG.to_owned(), id.to_string()), (DISK_TAG.to_owned(), name.to_owned())]);
        let query = Query::new("CreateVolume")
            .with("AvailabilityZone", instance.text("placement/availabilityZone"))
            .with_some("Encrypted", tags_of(instance).remove(ENCRYPTED_TAG))
            .with("Size", size.0.div_ceil(1 << 30))
            .with("VolumeType", "gp3")
            .with("ClientToken", token)
            .tagging("volume", &tags);
        match self.api.call(&query).await {
            // An interrupted command has ordered it with another size.
            Err(error) if error.code == "IdempotentParameterMismatch" => Ok(()),
            result => Ok(result.map(drop)?),
        }
    }
}

/// Clusters without added disks work in clouds and with keys that cannot list volumes. Nothing is deleted because of this.
fn unless_unsupported(listed: Result<Vec<Xml>>) -> Result<Vec<Xml>> {
    listed.or_else(|error| if error.is_temporary() { Err(error) } else { Ok(Vec::new()) })
}

fn attachment(volume: &Xml) -> Option<&Xml> {
    volume.items("attachmentSet").first()
}

fn is_attached(volume: &Xml) -> bool {
    attachment(volume).is_some_and(|found| found.text("status") == "attached")
}

fn is_idle(volume: &Xml) -> bool {
    volume.text("status") == "available" || is_attached(volume)
}

#[async_trait]
impl Disks for Region {
    async fn list_disks(&self, id: &MachineId) -> Result<Vec<Disk>> {
        Ok(self.volumes(id).await?.iter().map(disk).collect())
    }

    async fn attach_disk(&self, id: &MachineId, name: &str, size: ByteSize) -> Result<Disk> {
        let instance = self.instance(id).await?;
        if self.volume(id, name).await?.is_none() {
            self.create_volume(id, name, size, &instance).await?;
        }
        let mut volume = self.settled(id, name, is_idle).await?;
        if !is_attached(&volume) {
            let others = self.volumes(id).await?;
            let mapped = instance.items("blockDeviceMapping").iter().map(|disk| disk.text("deviceName"));
            let used: Vec<&str> =
                mapped.chain(others.iter().filter_map(attachment).map(|disk| disk.text("device"))).collect();
            let letter = ('f'..='z').find(|letter| used.iter().all(|device| !device.ends_with(*letter)));
            let letter = letter.ok_or_else(|| ProviderError::permanent(ATTACH, "it has too many disks").machine(id))?;
            let query = Query::new("AttachVolume").with("VolumeId", volume.text("volumeId")).with("InstanceId", id);
            match self.api.call_while(&query.with("Device", format!("/dev/sd{letter}")), is_early).await {
                // After a lost response.
                Err(error) if error.code == "VolumeInUse" => {}
                result => drop(result?),
            }
            volume = self.settled(id, name, is_attached).await?;
        }
        self.delete_on_termination(id, &volume, false).await?;
        self.notes.clear(&note(id, name));
        Ok(disk(&volume))
    }

    async fn remove_disk(&self, id: &MachineId, name: &str) -> Result<()> {
        if let Some(volume) = self.volume(id, name).await? {
            let order = |action| Query::new(action).with("VolumeId", volume.text("volumeId"));
            if attachment(&volume).is_some() {
                match self.api.call(&order("DetachVolume").with("InstanceId", id)).await {
                    // It is detached already.
                    Err(error) if is_early(&error) => {}
                    result => drop(result?),
                }
            }
            match self.api.call_while(&order("DeleteVolume"), |error| error.code == "VolumeInUse").await {
                Err(error) if error.is_not_found() => {}
                result => drop(result?),
            }
        }
        self.notes.clear(&note(id, name));
        Ok(())
    }
}
