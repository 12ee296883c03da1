//! Compares the time until a virtual machine is ready with the time until the same image, without an agent, asks for a login.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_testkit::{Qemu, Running, Sandbox, wait_for};
use xtask::out::say;

use super::measure::{median, milliseconds};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// How often each is booted; the result is the median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    runs: u32,
}

const LIMIT: Duration = Duration::from_mins(15);
const FILE: &str = "cluster: bench\nprovider: qemu\nqemu: { accelerator: emulation }\ngroups: { vm: {} }\n";
/// The provider's hardware without the seed disk. The family turns cloud-init off, as it does for nodes.
const PLAIN: &str = "-nodefaults -machine q35,sata=off,smbus=off -accel tcg,tb-size=256 -cpu Westmere -m 1G -display none \
    -smbios type=1,family=muster,sku=emulated -device virtio-net-pci,romfile= -device virtio-rng-pci -serial file:console \
    -drive file=disk,if=virtio,snapshot=on";
const METHOD: &str = "Method: the first boot of `debian-12` with one emulated processor and 1 GiB, both without cloud-init. \
    `up` is measured from its start to its end, when the node has joined and has been configured and checked. QEMU alone \
    is measured until `login:` is on its console. The image is built before.\n\nAim: at most 1.10×.";

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    let qemu = Qemu::unpacked();
    let sandbox = Sandbox::new(program).with_images().with_variable("PATH", qemu.path());
    let muster = |words: &[&str]| sandbox.start(words).wait_within(LIMIT).success();
    say("making the image");
    let built = muster(&["image", "build", "--provider", "qemu", "--json"]).json();
    let id = built["images"][0]["id"].as_str().context("an image has an id")?;
    let disk = muster_testkit::images().join(format!("images/qemu/layers/{id}/root/disk.qcow2"));
    fs_err::os::unix::fs::symlink(disk, sandbox.work().join("disk"))?;
    sandbox.write("cluster.yaml", FILE);
    let (mut ready, mut login) = (Vec::new(), Vec::new());
    for number in 1..=args.runs {
        say(&format!("run {number} of {}", args.runs));
        ready.push(muster(&["up"]).elapsed);
        muster(&["down", "--yes"]);
        login.push(until_login(&qemu, &sandbox));
    }
    let (ready, login) = median(ready).zip(median(login)).context("there are runs")?;
    Ok(format!(
        "Medians of {} runs.\n\n| `up` | QEMU alone | ratio |\n|--:|--:|--:|\n| {} | {} | {:.2}× |\n\n{METHOD}",
        args.runs,
        milliseconds(ready),
        milliseconds(login),
        ready.div_duration_f64(login),
    ))
}

fn until_login(qemu: &Qemu, sandbox: &Sandbox) -> Duration {
    let console = sandbox.write("console", "");
    let mut command = Command::new(qemu.program());
    command.args(PLAIN.split_whitespace()).current_dir(sandbox.work());
    let machine = Running::start(command);
    wait_for("the login prompt", LIMIT, || {
        assert!(machine.is_running(), "QEMU exited: {}", machine.stderr());
        String::from_utf8_lossy(&fs_err::read(&console).ok()?).contains(" login:").then(|| machine.elapsed())
    })
}
