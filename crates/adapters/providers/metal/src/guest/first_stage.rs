//! The first stage, in the initramfs: reports the hardware, waits for an order, and then writes a disk or mounts a root in memory.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_netboot::Stage;
use muster_stdx::{chain, create_private_dir};
use muster_types::ByteSize;
use nix::sys::reboot::{RebootMode, reboot};

use super::server::{Server, set_clock};
use super::{FOLDER, inventory, machine_key, node_files, output, say, shell, state};
use crate::encryption::{BootKey, derive, fingerprint};
use crate::hardware::{Hardware, Marks};
use crate::messages::{BOOT, BootDocument, DISCOVER, DiskOrder, Facts, KEY_LINE, ORDER, Order, RESCUE};

/// For the kernel, the agent and the files that a configuration writes.
const MEMORY_BESIDES_IMAGE: u64 = 384 << 20;
const ASK_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
const INSTALL: &str = include_str!("install.sh");
const STEPS: [(&str, &str); 3] =
    [("partition", "partitioning"), ("copy", "copying the system"), ("loader", "installing the boot loader")];
const MOUNT: &str = r#"
modprobe -a loop squashfs overlay
mkdir -m 755 "$folder/lower" "$folder/upper" "$folder/work"
mount -t squashfs -o ro,loop "$folder/root" "$folder/lower"
mount -t overlay -o "lowerdir=$folder/lower,upperdir=$folder/upper,workdir=$folder/work" overlay "$root""#;

/// Returns when `root` is ready for systemd.
pub(super) async fn run(server: &Server, root: &Path) -> io::Result<()> {
    server.report(Stage::FirstStage, "").await.iter().try_for_each(set_clock)?;
    let Err(error) = boot(server, root).await else { return Ok(()) };
    // A restart would fail in the same way, and hide the cause.
    loop {
        say(&chain(&error));
        server.report(Stage::Failed, &chain(&error)).await;
        tokio::time::sleep(REPEAT_INTERVAL).await;
    }
}

async fn boot(server: &Server, root: &Path) -> io::Result<()> {
    let (key, hardware) = (BootKey::new()?, inventory::hardware()?);
    let mut facts = Facts { key: key.public.clone(), hardware: hardware.clone(), root: String::new() };
    let arguments = fs_err::read_to_string("/proc/cmdline")?;
    if arguments.split_whitespace().any(|word| word == RESCUE) {
        *server.facts.lock() = Some(facts);
        super::rescue::serve(server, &key).await;
        return end(RebootMode::RB_AUTOBOOT);
    }
    if arguments.split_whitespace().any(|word| word == DISCOVER) {
        *server.facts.lock() = Some(facts);
        server.report(Stage::FirstStage, "").await;
        say("the hardware is reported; turning the machine off");
        return end(RebootMode::RB_POWER_OFF);
    }
    let document =
        server.document(BOOT).await.ok_or_else(|| io::Error::other("the boot service has no image for it"))?;
    let boot: BootDocument = serde_json::from_str(&document)?;
    facts.root.clone_from(&boot.root.name);
    *server.facts.lock() = Some(facts);
    check_memory(&hardware, &boot)?;
    let stage = FirstStage { server, root, boot, key };
    if stage.boot.is_diskless { stage.start_diskless().await } else { stage.install().await }
}

fn check_memory(hardware: &Hardware, boot: &BootDocument) -> io::Result<()> {
    let needed = boot.root.bytes + 2 * fs_err::metadata("/proc/self/exe")?.len() + MEMORY_BESIDES_IMAGE;
    if hardware.memory_bytes >= needed {
        return Ok(());
    }
    let [has, needs] = [hardware.memory_bytes, needed].map(|bytes| ByteSize(bytes >> 20 << 20));
    Err(io::Error::other(format!("it has {has} of memory, and needs {needs} for this image")))
}

fn end(mode: RebootMode) -> io::Result<()> {
    nix::unistd::sync();
    reboot(mode).map(drop).map_err(io::Error::from)
}

struct FirstStage<'a> {
    server: &'a Server,
    root: &'a Path,
    boot: BootDocument,
    key: BootKey,
}

impl FirstStage<'_> {
    async fn wait_for_order(&self) -> io::Result<Order> {
        loop {
            say(&format!("{KEY_LINE}{}", fingerprint(&self.key.public)));
            self.server.report(Stage::WaitingForOrder, "").await;
            if let Some(order) = self.server.document(ORDER).await.and_then(|text| self.key.decrypt(&text)) {
                return Ok(serde_json::from_slice(&order)?);
            }
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }

    /// Mounts the image, with a layer in memory for changes.
    async fn mount_root(&self) -> io::Result<()> {
        self.server.report_once(Stage::Downloading, "").await;
        create_private_dir(Path::new(FOLDER))?;
        output(shell(r#"mount -t tmpfs -o mode=700,size=80% muster "$folder""#, &[]))?;
        self.server.download(&self.boot.root, &PathBuf::from(FOLDER).join("root")).await?;
        output(shell(MOUNT, &[("root", &self.root)]))?;
        node_files::write_system(self.root, &self.boot)
    }

    async fn start_diskless(&self) -> io::Result<()> {
        self.mount_root().await?;
        let for_node = |secret: Vec<u8>| derive(&secret, self.boot.token.as_str());
        let mut key = machine_key::secret(self.root, false).map(for_node);
        let is_restored = match (&key, self.server.saved_state().await) {
            (Some(key), Some(saved)) => state::restore(self.root, key, &saved)?,
            _ => false,
        };
        if !is_restored {
            node_files::write_user_data(self.root, &self.wait_for_order().await?.user_data)?;
            key = key.or_else(|| machine_key::secret(self.root, true).map(for_node));
        }
        if let Some(key) = &key {
            state::leave_key(key)?;
            node_files::write_state_unit(self.root, self.server)?;
        } else if let Some(facts) = self.server.facts.lock().as_mut() {
            facts.hardware.key_store = None;
        }
        self.server.report(Stage::Starting, "").await;
        Ok(())
    }

    async fn install(&self) -> io::Result<()> {
        let marks = Marks::of(&self.boot.token);
        if !inventory::disks()?.iter().any(|disk| disk.mark == marks.finished) {
            let Order { attempt, user_data, disk } = self.wait_for_order().await?;
            let order = disk.ok_or_else(|| io::Error::other("the order names no disk"))?;
            self.mount_root().await?;
            node_files::write_user_data(self.root, &user_data)?;
            let refused =
                || io::Error::other("its order was withdrawn, or another boot has used it; nothing is written");
            let receipt = self.server.report(Stage::Committed, &order.id).await;
            receipt.filter(|receipt| receipt.order == attempt).ok_or_else(refused)?;
            self.write_disk(&order, &marks).await?;
        }
        self.server.report(Stage::Installed, "").await;
        say("the system is on the disk; restarting");
        end(RebootMode::RB_AUTOBOOT)
    }

    async fn write_disk(&self, order: &DiskOrder, marks: &Marks) -> io::Result<()> {
        // Examined again: a disk may have been added or exchanged since the report.
        let hardware = Hardware { disks: inventory::disks()?, ..Hardware::default() };
        let disk = hardware.choose(Some(&order.id)).map_err(io::Error::other)?;
        if disk.content != order.content {
            return Err(io::Error::other(format!("the disk has changed since the order, and is not written: {disk}")));
        }
        for (step, description) in STEPS {
            let detail = format!("{description}, disk {}", order.id);
            say(&detail);
            self.server.report_once(Stage::Writing, &detail).await;
            let mut command = shell(INSTALL, &[("root", &self.root), ("disk", &disk.device)]);
            command.args(["install", step]).env("arguments", &self.boot.arguments);
            command.env("unfinished", &marks.unfinished).env("finished", &marks.finished);
            output(command).map_err(|error| io::Error::other(format!("{detail}: {error}")))?;
        }
        Ok(())
    }
}
