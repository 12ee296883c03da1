//! Chooses the boot loader of a machine, and writes its script or configuration.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddrV4};

use muster_types::shell::quote;

use crate::routes::{self, MAC_ARGUMENT, SERVER_ARGUMENT};
use crate::{Firmware, Linux, Loader, Mac};

/// Both builds of iPXE use the firmware's driver for the network card.
pub const IPXE_BIOS: &str = "undionly.kpxe";
pub const IPXE_UEFI: &str = "snponly.efi";
pub const SHIM: &str = "shimx64.efi";
/// Shim asks for this name. The file must be a build for the network, such as Debian's `grubnetx64.efi.signed`.
pub const GRUB: &str = "grubx64.efi";
pub const LOADERS: [&str; 4] = [IPXE_BIOS, IPXE_UEFI, SHIM, GRUB];
pub(crate) const GRUB_CONFIG: &str = "grub.cfg";

/// What the service does with a machine now.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) mac: Mac,
    /// `None` for a discovered machine.
    pub(crate) name: Option<String>,
    /// Unspecified for a discovered machine that has no address from the site's server yet.
    pub(crate) address: Ipv4Addr,
    pub(crate) loader: Loader,
    /// `None`: it boots its disk.
    pub(crate) linux: Option<Linux>,
}

impl Target {
    /// With proxyDHCP, GRUB would ask the site's server for its files.
    pub(crate) fn loader_file(&self, firmware: Firmware, is_proxy: bool) -> Option<&str> {
        match (&self.loader, firmware) {
            (Loader::File(name), _) => Some(name),
            (_, Firmware::Other(_)) => None,
            (_, Firmware::Bios) => Some(IPXE_BIOS),
            (Loader::Ipxe, Firmware::Uefi) => Some(IPXE_UEFI),
            (Loader::Auto, Firmware::Uefi) if is_proxy => Some(IPXE_UEFI),
            (Loader::Auto | Loader::Grub, Firmware::Uefi) => Some(SHIM),
        }
    }

    pub(crate) fn is_loader(&self, name: &str) -> bool {
        LOADERS.contains(&name) || matches!(&self.loader, Loader::File(own) if own == name)
    }

    /// After a failure it fetches itself again, and so follows a changed configuration. With status 0, UEFI would show its menu
    /// instead of trying the next device.
    pub(crate) fn ipxe_script(&self, server: SocketAddrV4) -> String {
        let Some(linux) = &self.linux else { return "#!ipxe\necho Muster: booting from the disk\nexit 1\n".to_owned() };
        let url = |name: &str| format!("http://{server}{}", routes::file(name));
        // With UEFI, the kernel loads the files that its arguments name.
        let initrds = linux.initrds.iter().map(|name| format!("initrd={name}"));
        let arguments = initrds.chain(self.arguments(linux, server)).collect::<Vec<_>>().join(" ");
        let mut script = format!("#!ipxe\n:again\nimgfree\nset step {}\n", linux.kernel);
        writeln!(script, "kernel {} {arguments} || goto failed", url(&linux.kernel)).ok();
        for name in &linux.initrds {
            writeln!(script, "set step {name}\ninitrd {} || goto failed", url(name)).ok();
        }
        script.push_str("set step boot\nboot || goto failed\n:failed\n");
        writeln!(
            script,
            "echo Muster: ${{step}} from {server} has failed with error ${{errno}}. Trying again in 5 seconds."
        )
        .ok();
        writeln!(
            script,
            "sleep 5\nchain --replace --autofree http://{server}{} || goto again",
            routes::ipxe_script(self.mac)
        )
        .ok();
        script
    }

    /// The signed GRUB has no HTTP. It prints the cause of a failure itself.
    pub(crate) fn grub_config(&self, server: SocketAddrV4) -> String {
        let Some(linux) = &self.linux else { return "echo 'Muster: booting from the disk'\nexit 1\n".to_owned() };
        // GRUB puts double quotes around an argument with spaces.
        let arguments: Vec<String> =
            self.arguments(linux, server).iter().map(|word| quote(&word.replace('"', ""))).collect();
        let initrds: Vec<String> = linux.initrds.iter().map(|name| format!("/{name}")).collect();
        let initrd = if initrds.is_empty() { "true".to_owned() } else { format!("initrd {}", initrds.join(" ")) };
        let (kernel, arguments) = (&linux.kernel, arguments.join(" "));
        format!(
            "while true; do\n  echo 'Muster: loading Linux from {server}'\n  if linux /{kernel} {arguments}; then\n    \
             if {initrd}; then boot; fi\n  fi\n  echo 'Muster: Linux has not started. Trying again in 5 seconds.'\n  sleep 5\ndone\n"
        )
    }

    /// What follows `--` is for init, and what follows `---` for an installed system, so the service's arguments come before.
    fn arguments(&self, linux: &Linux, server: SocketAddrV4) -> Vec<String> {
        let line = linux.arguments.join(" ");
        let line = line.replace("{server}", &server.to_string()).replace("{address}", &self.address.to_string());
        let mut is_quoted = false;
        let ends_word = |letter: char| {
            is_quoted ^= letter == '"';
            letter == ' ' && !is_quoted
        };
        let mut words: Vec<String> = line.split(ends_word).filter(|word| !word.is_empty()).map(str::to_owned).collect();
        let end = words.iter().position(|word| word == "--" || word == "---").unwrap_or(words.len());
        words.splice(end..end, [format!("{SERVER_ARGUMENT}={server}"), format!("{MAC_ARGUMENT}={}", self.mac)]);
        words
    }
}
