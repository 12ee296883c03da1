//! Makes instances stop themselves when their cluster has expired. Only the owner deletes their disks.
//!
//! The time is a tag, which each instance reads from its metadata. So one call extends all of them, also stopped ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use muster_cloud::Listing;
use muster_provider::{Machine, MachineState};
use muster_types::{SignedDuration, Timestamp};
use parking_lot::Mutex;

use crate::Result;
use crate::instances::SPOT_TAG;
use crate::notes::UNSEEN_MACHINE;
use crate::query::{Query, one_tag};
use crate::region::Region;

pub(crate) const EXPIRES_TAG: &str = "muster.expires";
/// In the user data of all machines, since a cluster can get an expiry later.
pub(crate) const SCRIPT: &str = include_str!("expiry.sh");
/// If the owner's machine is on, its complete removal comes first.
const GRACE: SignedDuration = SignedDuration::from_mins(5);
/// The tag that all instances have; no note if they have none.
const NOTE: &str = "expires";
/// Marks that no instance is terminated when it powers itself off.
const KEEPS_DISKS_NOTE: &str = "keeps-disks";
const IDS_MAX: usize = 500;

pub(crate) struct Expiry {
    region: Arc<Region>,
    tag: Mutex<Option<String>>,
    is_temporary: AtomicBool,
}

impl Expiry {
    pub(crate) fn new(region: Arc<Region>) -> Self {
        Self { region, tag: Mutex::default(), is_temporary: AtomicBool::new(false) }
    }

    /// From now on, new instances are terminated when they power themselves off. For those that build an image.
    pub(crate) fn make_temporary(&self) {
        self.is_temporary.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.is_temporary.load(Ordering::Relaxed)
    }

    pub(crate) fn for_new_machine(&self) -> Result<Option<String>> {
        let tag = self.tag.lock().clone();
        if let (Some(tag), None) = (&tag, self.region.notes.get(NOTE)) {
            self.region.notes.mark(KEEPS_DISKS_NOTE)?;
            self.region.notes.set(NOTE, tag)?;
        }
        Ok(tag)
    }

    pub(crate) async fn set(&self, listing: &Listing, time: Option<Timestamp>) -> Result<()> {
        let Region { api, notes, .. } = &*self.region;
        let tag = time.map(|time| format!("{:.0}", time.checked_add(GRACE).unwrap_or(time)));
        self.tag.lock().clone_from(&tag);
        // A note from a backup may be older than the tags.
        let is_set = |machine: &Machine| {
            machine.state == MachineState::Removing || machine.tags.get(EXPIRES_TAG) == tag.as_ref()
        };
        let keeps_disks = notes.get(KEEPS_DISKS_NOTE).is_some();
        let is_noted = notes.get(NOTE) == tag && (keeps_disks || tag.is_none());
        if (is_noted && listing.all().iter().all(|found| is_set(&found.machine))) || !self.region.is_used()? {
            return Ok(());
        }
        notes.set(NOTE, "changing")?;
        let mut machines: Vec<Machine> = listing.fresh().await?.into_iter().map(|found| found.machine).collect();
        machines.retain(|machine| machine.state != MachineState::Removing);
        for machine in &machines {
            match (machine.tags.contains_key(EXPIRES_TAG), &tag) {
                (true, _) if !keeps_disks => self.keep_disk(machine).await?,
                (false, Some(_)) => self.show_tags(machine).await?,
                _ => {}
            }
        }
        notes.mark(KEEPS_DISKS_NOTE)?;
        for some in machines.chunks(IDS_MAX) {
            let ids: Vec<&str> = some.iter().map(|machine| machine.id.as_str()).collect();
            let query = match &tag {
                Some(tag) => Query::new("CreateTags").tags("Tag", &one_tag(EXPIRES_TAG, tag)),
                None => Query::new("DeleteTags").with("Tag.1.Key", EXPIRES_TAG),
            };
            api.call(&query.list("ResourceId", &ids)).await?;
        }
        // The next run repeats this for machines that are not listed yet.
        match tag {
            _ if !notes.unseen(UNSEEN_MACHINE).is_empty() => {}
            Some(tag) => notes.set(NOTE, &tag)?,
            None => notes.clear(NOTE),
        }
        Ok(())
    }

    async fn show_tags(&self, machine: &Machine) -> Result<()> {
        let query = Query::new("ModifyInstanceMetadataOptions").with("InstanceId", &machine.id);
        self.region.api.call(&query.with("InstanceMetadataTags", "enabled")).await?;
        Ok(())
    }

    /// An instance that got its expiry from another state may be set to terminate. A spot instance cannot be changed.
    async fn keep_disk(&self, machine: &Machine) -> Result<()> {
        if !machine.tags.contains_key(SPOT_TAG) {
            let query = Query::new("ModifyInstanceAttribute").with("InstanceId", &machine.id);
            self.region.api.call(&query.with("InstanceInitiatedShutdownBehavior.Value", "stop")).await?;
        }
        Ok(())
    }
}
