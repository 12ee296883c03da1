//! Builds and stores images on this machine: a Debian base, layers of software on top, which sandbox nodes stack read-only, and
//! bootable disks for virtual machines, and boot files for physical ones. `debian` describes the base for all providers.
//!
//! `builder` decides what to build, in the process of the command; `worker` builds one image, in its own process.

mod apt;
mod builder;
mod debian;
mod error;
mod job;
mod root;
mod store;
mod worker;

pub use builder::LocalImageBuilder;
pub use debian::{Release, container_packages};
pub use root::{folder_in, make_manual_folders};
pub use store::disks::{DISKS_FOLDER, DiskImage};
pub use store::network_images::NetworkImage;
pub use store::refs::MachineRef;
pub use store::removal::sweep_refs_if_idle;
pub use store::{Layers, Store, StoreError, imported};
pub use worker::disk::{BYTES as DISK_BYTES, MOUNT_SEED};
pub use worker::disk_import::is_disk;
pub use worker::run as run_image_worker;

/// The machine's own programs in a new root; nothing is stored for it.
pub const HOST: &str = "host";
/// The default of virtual machines.
pub const DEBIAN_12: &str = Release::Debian12.image();
/// The first is the default of sandbox nodes.
pub const IMAGES: [&str; 3] = [HOST, DEBIAN_12, Release::Debian13.image()];

/// The program that writes disks, and the command that installs it with QEMU.
pub const QEMU_IMG: &str = "qemu-img";
pub const INSTALL_QEMU: &str = "sudo apt-get install qemu-system-x86 qemu-utils (with dnf: qemu-system-x86 qemu-img)";
