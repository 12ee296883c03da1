//! The secret that stays in a machine without a disk: derived by its TPM, or else kept in a UEFI variable.

use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use muster_stdx::chain;

use super::{output, say, shell};
use crate::messages::KEY_VARIABLE;

const TPM: &str = "/dev/tpmrm0";
/// Non-volatile, for boot services and at run time.
const ATTRIBUTES: [u8; 4] = [7, 0, 0, 0];
/// A primary key depends only on the TPM's seed and on these arguments, so nothing is stored in the TPM.
const ASK_TPM: &str = r#"
export TPM2TOOLS_TCTI=device:/dev/tpmrm0
mount --bind /dev "$root/dev"
trap 'umount "$root/dev"; rm -f "$root/tmp/key"' EXIT
chroot "$root" tpm2_createprimary -Q -C o -G hmac -a 'fixedtpm|fixedparent|sensitivedataorigin|userwithauth|sign|noda' -c /tmp/key
echo muster | chroot "$root" tpm2_hmac -c /tmp/key --hex"#;

/// Where this machine can keep it.
pub(super) fn store() -> Option<String> {
    let stores = [(TPM, "TPM"), ("/sys/firmware/efi", "UEFI variable")];
    stores.into_iter().find(|(path, _)| Path::new(path).exists()).map(|(_, name)| name.to_owned())
}

/// `root` has the tools. `may_create`: there is an order, so a variable may be written.
pub(super) fn secret(root: &Path, may_create: bool) -> Option<Vec<u8>> {
    let problem = |error: io::Error| say(&format!("cannot use the key of this machine: {}", chain(&error)));
    let from_tpm =
        Path::new(TPM).exists().then(|| output(shell(ASK_TPM, &[("root", &root)])).map_err(problem).ok()).flatten();
    let from_tpm = from_tpm.and_then(|text| hex::decode(text.trim()).ok()).filter(|secret| secret.len() >= 32);
    let has_variables = Path::new("/sys/firmware/efi").exists();
    from_tpm.or_else(|| has_variables.then(|| variable(may_create).map_err(problem).ok()).flatten().flatten())
}

fn variable(may_create: bool) -> io::Result<Option<Vec<u8>>> {
    output(shell(
        "grep -q ' efivarfs ' /proc/mounts || { modprobe efivarfs; mount -t efivarfs -o nosuid,nodev,noexec efivarfs /sys/firmware/efi/efivars; }",
        &[],
    ))?;
    if may_create && !Path::new(KEY_VARIABLE).exists() {
        let secret: [u8; 32] = rand::random();
        // The kernel takes a variable in one write.
        fs_err::File::create(KEY_VARIABLE)?.write_all(&[ATTRIBUTES.as_slice(), &secret].concat())?;
    }
    let file = match fs_err::File::open(KEY_VARIABLE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    // All users may read variables, and the mode of an immutable file cannot be changed. It lasts as long as the mount.
    rustix::fs::ioctl_setflags(file.file(), rustix::fs::IFlags::empty())?;
    file.set_permissions(std::fs::Permissions::from_mode(0o600))?;
    Ok(fs_err::read(KEY_VARIABLE)?.get(ATTRIBUTES.len()..).filter(|secret| secret.len() >= 32).map(<[u8]>::to_vec))
}
