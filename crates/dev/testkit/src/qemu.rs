//! Debian's QEMU as unpacked by `cargo xtask setup`, and a small Linux guest for it.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use muster_stdx::{FileLock, LockMode};

use crate::servers::TOOLS;
use crate::{Running, skipped};

const BUILD: &str = include_str!("qemu.sh");
const MOUNT_SEED: &str = include_str!("../../../adapters/images/src/worker/mount-seed.sh");
const MODULES: &str = r#"list() (
    file=$(find "$PWD/$(ls | tail -n 1)" -name "$1.ko")
    for needed in $(strings "$file" | sed -n 's/^depends=//p' | tr , ' '); do list "$needed"; done
    echo "$file"
)
list "$1" | awk '!seen[$0]++'"#;
/// Leaves out what takes long without KVM.
const KERNEL_ARGUMENTS: &str = "quiet no_timer_check mitigations=off noreplace-smp rodata=off cryptomgr.notests \
    norandmaps ipv6.disable=1 lsm=capability initcall_blacklist=trace_eval_init,ftrace_check_for_weak_functions,tracer_init_tracefs,\
    cubictcp_register,bpf_tcp_ca_kfunc_init,bpf_prog_test_run_init,kfunc_init,bpf_key_sig_kfuncs_init,bpf_rstat_kfunc_init,\
    slab_sysfs_init,crypto_kdf108_init,init_kprobes,load_system_certificate_list,i8042_init";

pub struct Qemu {
    folder: PathBuf,
}

impl Qemu {
    /// Builds the guest unless it exists.
    pub fn unpacked() -> Self {
        if !Path::new(TOOLS).join("usr/bin/qemu-system-x86_64").exists() {
            skipped("QEMU is not unpacked; `cargo xtask setup` does it");
        }
        let tools = fs_err::canonicalize(TOOLS).expect("it exists");
        let mut hash = DefaultHasher::new();
        (BUILD, MOUNT_SEED, &tools).hash(&mut hash);
        let folder = tools.join(format!("guest-{:x}", hash.finish()));
        let lock = fs_err::File::open(&tools).expect("it exists");
        let _lock = FileLock::acquire(lock, LockMode::Exclusive).expect("a lock can be waited for");
        if !folder.exists() {
            let new = tools.join("guest-new");
            fs_err::remove_dir_all(&new).ok();
            fs_err::create_dir(&new).expect("a folder can be made");
            let mut build = Command::new("sh");
            build.args(["-c", BUILD]).env("MOUNT_SEED", MOUNT_SEED).current_dir(&new);
            Running::start(build).wait().success();
            fs_err::rename(new, &folder).expect("a folder can be renamed");
        }
        Self { folder }
    }

    pub fn program(&self) -> PathBuf {
        self.folder.join("bin/qemu-system-x86_64")
    }

    /// A value for `PATH` with which programs find it.
    pub fn path(&self) -> String {
        format!("{}/bin:{}", self.folder.display(), std::env::var("PATH").unwrap_or_default())
    }

    /// The guest's disk, which has no boot loader.
    pub fn disk(&self) -> PathBuf {
        self.folder.join("disk.qcow2")
    }

    /// The files of a module of the guest's kernel and of those that it needs, in the order for `insmod`.
    pub fn modules(&self, name: &str) -> Vec<PathBuf> {
        let mut command = Command::new("sh");
        command.args(["-ec", MODULES, "sh", name]).current_dir(self.folder.join("../lib/modules"));
        Running::start(command).wait().success().stdout.lines().map(PathBuf::from).collect()
    }

    /// The value of the setting `kernel` that boots it. With the argument `agent=yes` it runs an agent, otherwise only a shell on
    /// port 23, with the disk at `/new`.
    pub fn kernel(&self, arguments: &str) -> String {
        let (file, initrd) = (self.folder.join("vmlinux"), self.folder.join("initrd"));
        serde_json::json!({ "file": file, "initrd": initrd, "arguments": format!("{KERNEL_ARGUMENTS} {arguments}") })
            .to_string()
    }
}
