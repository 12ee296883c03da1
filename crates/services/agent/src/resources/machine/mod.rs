//! Reports the faults of the machine: of file systems, units, RAID, disks and the clock.
//!
//! It looks only when somebody asks for the status, so an idle agent does nothing. What takes a program is asked again
//! only if it may have changed.

mod file_systems;
mod layout;
pub(crate) mod probe;
mod raid;
mod smart;
mod units;

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use muster_api::machine::{MACHINE_PART, MachineFault, MachineHealth};
use muster_api::{MOUNTS_PART, StatusReply};
use muster_types::Timestamp;
use muster_types::host_facts::HostFacts as _;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::facts::HostFiles;
use super::mounts;
use crate::apply::{Applier, Declared};
use crate::parts::{Parts, StatusPart};
use file_systems::FileSystems;
use layout::Layout;
use probe::Probe;
use smart::Smart;
use units::Units;

/// How long a status waits for one observation.
const PATIENCE: Duration = Duration::from_secs(1);
/// The same for all of them. After three seconds, the owner would take the agent for dead.
const WAIT_MAX: Duration = Duration::from_millis(1300);
const HUNG_AFTER: Duration = Duration::from_secs(5);
/// How long NTP may take after a boot.
const SYNCHRONISATION_TIME: Duration = Duration::from_hours(1);
/// The kernel's fixed number for the PID namespace of a whole machine.
const FIRST_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

struct Machine {
    applier: Applier,
    state_dir: PathBuf,
    /// A container has that of its host.
    has_own_clock: bool,
    observers: Mutex<Observers>,
}

#[derive(Default)]
struct Observers {
    survey: Probe<Survey>,
    file_systems: FileSystems,
    units: Units,
    smart: Smart,
}

/// What is to be observed.
struct Survey {
    inputs: Arc<Inputs>,
    declared: Declared,
    layout: Layout,
}

/// A survey holds while these stay the same.
#[derive(PartialEq)]
struct Inputs {
    fstab: String,
    mounted: String,
    /// The hash of the node's document.
    document: Option<String>,
    is_busy: bool,
    places: Vec<String>,
}

/// Comes after the applier's part, whose fields of the status it reads. A folder that stands for a node has no machine.
pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    if parts.node.root != Path::new("/") {
        return;
    }
    parts.status(Machine {
        applier: applier.clone(),
        state_dir: parts.node.state_dir.clone(),
        has_own_clock: fs_err::metadata("/proc/self/ns/pid").is_ok_and(|found| found.ino() == FIRST_PID_NAMESPACE),
        observers: Mutex::default(),
    });
}

#[async_trait]
impl StatusPart for Machine {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        let deadline = Instant::now() + WAIT_MAX;
        let mut observers = self.observers.lock().await;
        let mut faults = match self.inputs(status) {
            Ok(inputs) => {
                timeout_at(deadline, self.observe(&mut observers, &inputs)).await.ok();
                let mut volumes = mounts::parse(&inputs.fstab, &inputs.mounted);
                observers.file_systems.add_sizes(&mut volumes);
                status.parts.insert(MOUNTS_PART.to_owned(), serde_json::json!(volumes));
                observers.faults()
            }
            Err(error) => vec![unobserved("mounts", &error.to_string())],
        };
        faults.extend(raid::faults(&read("/proc/mdstat").unwrap_or_default()));
        faults.extend(self.clock_fault());
        faults.extend(
            self.applier.damaged_records().unwrap_or_else(|error| Some(unobserved("records", &error.to_string()))),
        );
        let health = MachineHealth { now: Timestamp::now(), faults };
        status.parts.insert(MACHINE_PART.to_owned(), serde_json::json!(health));
    }
}

impl Machine {
    fn inputs(&self, status: &StatusReply) -> io::Result<Arc<Inputs>> {
        let fstab = match read("/etc/fstab") {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            fstab => fstab?,
        };
        Ok(Arc::new(Inputs {
            fstab,
            mounted: read("/proc/mounts")?,
            document: status.config.as_ref().map(|config| config.hash.clone()),
            is_busy: self.applier.is_busy(),
            places: self.applier.data_paths(),
        }))
    }

    async fn observe(&self, observers: &mut Observers, inputs: &Arc<Inputs>) {
        let Observers { survey, file_systems, units, smart } = observers;
        if inputs.document.is_some() && !inputs.is_busy {
            units.start();
            smart.start();
        }
        if survey.last().is_none_or(|last| last.inputs != *inputs) {
            let (inputs, applier, state_dir) = (Arc::clone(inputs), self.applier.clone(), self.state_dir.clone());
            survey.start(PATIENCE, move || Survey::take(inputs, applier.declared(), &state_dir));
        }
        survey.wait().await;
        if let Some(survey) = survey.last() {
            file_systems.start(&survey.layout, &self.applier);
        }
        tokio::join!(file_systems.wait(), units.wait(), smart.wait());
    }

    fn clock_fault(&self) -> Option<MachineFault> {
        let is_adrift = self.has_own_clock
            && !muster_sys::clock::is_synchronised().ok()?
            && muster_sys::clock::since_boot().ok()? > SYNCHRONISATION_TIME;
        is_adrift.then_some(MachineFault::UnsynchronisedClock)
    }
}

impl Observers {
    fn faults(&self) -> Vec<MachineFault> {
        let mut faults = Vec::new();
        if let Some(Survey { layout, declared, .. }) = self.survey.last() {
            faults.extend(self.file_systems.faults(layout).into_iter().map(MachineFault::FileSystem));
            faults.extend(self.units.faults(declared));
        }
        if self.survey.pending_for() >= Some(HUNG_AFTER) {
            faults.push(unobserved("mounts", "a disk does not answer"));
        }
        faults.extend(self.smart.faults());
        faults
    }
}

impl Survey {
    fn take(inputs: Arc<Inputs>, declared: Declared, state_dir: &Path) -> Option<Self> {
        let volumes = mounts::parse(&inputs.fstab, &inputs.mounted).into_iter().filter(|volume| volume.is_managed);
        let layout = Layout::of(&layout::Sources {
            mountinfo: &read("/proc/self/mountinfo").ok()?,
            fstab: &inputs.fstab,
            boots_with_fstab: HostFiles(Path::new("/")).has_systemd(),
            declared: &declared.mounts.iter().cloned().chain(volumes.map(|volume| volume.path)).collect::<Vec<_>>(),
            places: &inputs.places,
            state_dir,
            read_link: |path| fs_err::read_link(path).ok(),
        });
        Some(Self { inputs, declared, layout })
    }
}

fn unobserved(subject: &str, reason: &str) -> MachineFault {
    MachineFault::Unobserved { subject: subject.to_owned(), reason: reason.to_owned() }
}

fn read(path: &str) -> io::Result<String> {
    fs_err::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn changed_at(path: &str) -> Option<SystemTime> {
    Path::new(path).metadata().ok()?.modified().ok()
}
