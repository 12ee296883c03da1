//! Asks disks for their health with smartctl, if the machine has it. Its JSON exists since version 7.0.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use muster_api::machine::MachineFault;
use muster_program::{Program, command};
use serde_json::Value;

use super::probe::Probe;
use super::{PATIENCE, changed_at, read, unobserved};

const PROGRAMS: [&str; 3] = ["/usr/local/sbin/smartctl", "/usr/local/bin/smartctl", "/usr/sbin/smartctl"];
const INTERVAL: Duration = Duration::from_mins(30);
/// For one disk.
const TIME_LIMIT: Duration = Duration::from_secs(30);
const HUNG_AFTER: Duration = Duration::from_mins(5);
const DISKS_MAX: usize = 128;
/// Attributes of ATA that count unreadable sectors. Vendors use their numbers for other things too, so the names decide.
const UNREADABLE: [&str; 2] = ["Current_Pending_Sector", "Offline_Uncorrectable"];

#[derive(Default)]
pub(super) struct Smart(Probe<Round>);

struct Round {
    /// Of the program, and of /dev, which changes when a disk is replaced.
    changed_at: (SystemTime, Option<SystemTime>),
    disks: Disks,
}

/// By device and type, since the disks behind a controller share its device.
type Disks = BTreeMap<(String, String), Disk>;

#[derive(Clone, Default)]
struct Disk {
    /// The sectors that a rotating disk had read and written when it last answered.
    traffic: Option<String>,
    fault: Option<MachineFault>,
}

impl Smart {
    pub(super) fn start(&mut self) {
        let Some((program, installed_at)) = PROGRAMS.into_iter().find_map(|path| Some((path, changed_at(path)?)))
        else {
            self.0 = Probe::default();
            return;
        };
        let changed_at = (installed_at, changed_at("/dev"));
        self.0.collect();
        if self.0.is_older_than(INTERVAL) || self.0.last().is_some_and(|last| last.changed_at != changed_at) {
            let known = self.0.last().map(|last| last.disks.clone()).unwrap_or_default();
            self.0.start(PATIENCE, move || Some(Round { changed_at, disks: examine(program, known) }));
        }
    }

    pub(super) async fn wait(&mut self) {
        self.0.wait().await;
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = MachineFault> {
        let disks = self.0.last().into_iter().flat_map(|last| last.disks.values());
        let hung = (self.0.pending_for() >= Some(HUNG_AFTER)).then(|| unobserved("disks", "smartctl does not end"));
        disks.filter_map(|disk| disk.fault.clone()).chain(hung)
    }
}

/// A disk that sleeps or gives no verdict keeps its last result.
fn examine(program: &str, mut known: Disks) -> Disks {
    // The exit code also stands for old entries in a disk's logs.
    let ask = |arguments: &[&str]| {
        let finished = Program::new(command(program, arguments), TIME_LIMIT).run_blocking().ok()?;
        serde_json::from_str::<Value>(&finished.text()).ok()
    };
    let Some(scan) = ask(&["--scan", "--json"]) else { return known };
    let mut disks = Disks::new();
    for device in scan["devices"].as_array().into_iter().flatten().take(DISKS_MAX) {
        let Some((name, kind)) = device["name"].as_str().zip(device["type"].as_str()) else { continue };
        let key = (name.to_owned(), kind.to_owned());
        let mut disk = known.remove(&key).unwrap_or_default();

        // Some USB adapters wake their disk when they are asked whether it sleeps, so an unused disk is not asked again.
        let traffic = traffic(name);
        if traffic.is_none() || traffic != disk.traffic {
            // The scan opens no device, and so lists SATA disks as SCSI.
            let option = format!("--device={}", if kind == "scsi" { "auto" } else { kind });
            let report = ask(&["--json", "--nocheck=standby", "--info", "--health", "--attributes", &option, name]);
            if let Some(report) = report.filter(|report| report["smart_status"]["passed"].is_boolean()) {
                let device = if kind.contains(',') { format!("{name} -d {kind}") } else { name.to_owned() };
                disk.fault = fault(device, &report);
                disk.traffic = traffic;
            } else if is_on_usb(name) {
                disk.traffic = traffic;
            }
        }
        disks.insert(key, disk);
    }
    disks
}

fn traffic(device: &str) -> Option<String> {
    let folder = device.replace("/dev/", "/sys/block/");
    read(&format!("{folder}/queue/rotational")).ok().filter(|flag| flag.trim() == "1")?;
    let counters = read(&format!("{folder}/stat")).ok()?;
    let [_, _, read, _, _, _, written, ..] = counters.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    Some(format!("{read} {written}"))
}

fn is_on_usb(device: &str) -> bool {
    fs_err::read_link(device.replace("/dev/", "/sys/block/")).is_ok_and(|path| path.to_string_lossy().contains("/usb"))
}

fn fault(device: String, report: &Value) -> Option<MachineFault> {
    let count = |value: &Value| value.as_u64().filter(|count| *count > 0);
    let mut findings = Vec::new();
    if report["smart_status"]["passed"] == false {
        findings.push("it predicts its own failure".to_owned());
    }
    for attribute in report["ata_smart_attributes"]["table"].as_array().into_iter().flatten() {
        let name = attribute["name"].as_str().unwrap_or_default();
        if attribute["when_failed"] == "now" {
            findings.push(format!("{name} is beyond its limit"));
        } else if UNREADABLE.contains(&name) {
            findings.extend(count(&attribute["raw"]["value"]).map(|sectors| format!("{name} is {sectors}")));
        }
    }
    let log = &report["nvme_smart_health_information_log"];
    findings.extend(count(&log["media_errors"]).map(|errors| format!("its count of media errors is {errors}")));
    let worn = log["percentage_used"].as_u64().filter(|percent| *percent >= 100);
    findings.extend(worn.map(|percent| format!("{percent}% of its rated life is used")));

    let model = report["model_name"].as_str().or(report["scsi_model_name"].as_str()).unwrap_or("unknown model");
    let label = format!("{model}, serial number {}", report["serial_number"].as_str().unwrap_or("unknown"));
    (!findings.is_empty()).then_some(MachineFault::Smart { device, label, findings })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(report: &str) -> Vec<String> {
        match fault(String::new(), &serde_json::from_str(report).unwrap()) {
            Some(MachineFault::Smart { findings, .. }) => findings,
            _ => Vec::new(),
        }
    }

    #[test]
    fn verdicts_and_unreadable_sectors_count_but_not_other_counters() {
        assert_eq!(
            findings(include_str!("samples/smart-failing.json")),
            [
                "it predicts its own failure",
                "Reallocated_Sector_Ct is beyond its limit",
                "Current_Pending_Sector is 24"
            ]
        );
        assert_eq!(
            findings(include_str!("samples/smart-nvme.json")),
            ["its count of media errors is 3", "104% of its rated life is used"]
        );
        assert!(findings(include_str!("samples/smart-sound.json")).is_empty());
    }

    /// Recorded from smartctl 7.3 with the disks of QEMU, one of which has `smart_critical_warning=4`.
    #[test]
    fn a_real_smartctl_is_understood() {
        assert!(findings(include_str!("samples/recorded-smart-ata.json")).is_empty());
        assert!(findings(include_str!("samples/recorded-smart-nvme.json")).is_empty());
        assert_eq!(
            findings(include_str!("samples/recorded-smart-nvme-degraded.json")),
            ["it predicts its own failure"]
        );
    }
}
