//! Finds degraded and inactive arrays of Linux's software RAID in the text of /proc/mdstat.

use muster_api::machine::MachineFault;

pub(super) fn faults(mdstat: &str) -> Vec<MachineFault> {
    let fault = |block: &str| {
        let (number, description) = block.split_once(" : ")?;
        let state = state(&description.split_whitespace().collect::<Vec<_>>())?;
        Some(MachineFault::Raid { device: format!("/dev/md{number}"), state })
    };
    mdstat.split("\nmd").skip(1).filter_map(fault).collect()
}

/// `None` for a sound array, also during its first synchronisation or a check.
fn state(words: &[&str]) -> Option<String> {
    match *words.first()? {
        // The container of a firmware's arrays is never active.
        "inactive" if words.iter().any(|word| matches!(*word, "external:imsm" | "external:ddf")) => return None,
        "inactive" => return Some("is inactive".to_owned()),
        "broken" => return Some("has lost too many disks".to_owned()),
        _ => {}
    }
    let counts = words.iter().find_map(|word| word.strip_prefix('[')?.strip_suffix(']')?.split_once('/'));
    let failed = words.iter().filter(|word| word.contains("(F)")).filter_map(|word| word.split('[').next());
    let failed = failed.collect::<Vec<_>>().join(", ");
    let Some((wanted, working)) = counts.filter(|(wanted, working)| wanted != working) else {
        return (!failed.is_empty()).then(|| format!("is complete, but has failed disks: {failed}"));
    };

    let mut parts = vec![format!("is degraded, with {working} of {wanted} disks")];
    parts.extend((!failed.is_empty()).then(|| format!("failed: {failed}")));
    let progress = words.iter().skip_while(|word| **word != "recovery").find(|word| word.ends_with('%'));
    parts.extend(progress.map(|percent| format!("{} is rebuilt", percent.trim_start_matches('='))));
    Some(parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_arrays_that_lack_disks_are_faults() {
        let expected = [
            ("/dev/md1", "is degraded, with 1 of 2 disks; failed: sdb2"),
            ("/dev/md2", "is degraded, with 3 of 4 disks; 37.4% is rebuilt"),
            ("/dev/md4", "is complete, but has failed disks: sdi"),
            ("/dev/md5", "is inactive"),
            ("/dev/md6", "has lost too many disks"),
        ];
        let expected =
            expected.map(|(device, state)| MachineFault::Raid { device: device.into(), state: state.into() });
        assert_eq!(faults(include_str!("samples/mdstat")), expected);
        assert_eq!(faults("Personalities : \nunused devices: <none>\n"), []);
    }

    /// Recorded from Linux 6.1 with loop devices, after `mdadm --fail`, `--add` and `--incremental`.
    #[test]
    fn a_real_kernel_is_understood() {
        let expected = [
            ("/dev/md4", "is inactive"),
            ("/dev/md3", "is complete, but has failed disks: loop9"),
            ("/dev/md2", "is degraded, with 2 of 3 disks; 27.2% is rebuilt"),
            ("/dev/md1", "is degraded, with 1 of 2 disks; failed: loop3"),
        ];
        let expected =
            expected.map(|(device, state)| MachineFault::Raid { device: device.into(), state: state.into() });
        assert_eq!(faults(include_str!("samples/recorded-mdstat")), expected);
    }
}
