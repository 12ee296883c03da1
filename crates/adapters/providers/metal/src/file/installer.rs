//! Renders the user's preseed or kickstart template for one machine, with the command that makes it a node.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use minijinja::{Environment, UndefinedBehavior, context};
use muster_netboot::routes;
use muster_provider::ProviderError;
use muster_types::text::{self, NotText};
use muster_types::{NodeName, Redacted};
use serde::{Deserialize, Serialize};

use crate::file::definition::Definition;
use crate::messages::ServedFile;

/// The names under which the boot service has the rendered template, and the script that `join` runs.
pub(crate) const ANSWERS: &str = "answers";
pub(crate) const JOIN: &str = "join";

/// From the package `debian-installer-12-netboot-amd64`.
const DEBIAN_INSTALLER: &str = "/usr/lib/debian-installer/images/12/amd64/text/debian-installer/amd64";
const TEMPLATE_BYTES_MAX: u64 = 256 << 10;

/// All that is needed to boot an installer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Installer {
    pub(crate) kernel: (PathBuf, ServedFile),
    pub(crate) initrd: (PathBuf, ServedFile),
    pub(crate) arguments: String,
    /// May contain hashes of passwords.
    pub(crate) answers: Redacted<String>,
}

/// A machine with its address. In texts, the boot service replaces `{server}` by its own address.
pub(crate) struct Target<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) name: &'a NodeName,
    pub(crate) address: Ipv4Addr,
}

impl Installer {
    pub(crate) fn new(target: &Target<'_>) -> Result<Self, ProviderError> {
        let [kernel, initrd] = target.files()?.map(|path| ServedFile::of("installer", &path).map(|file| (path, file)));
        let unreadable = |error| failed("cannot read the installer".to_owned()).source(error);
        let (kernel, initrd) = (kernel.map_err(unreadable)?, initrd.map_err(unreadable)?);
        Ok(Self { kernel, initrd, arguments: target.arguments(), answers: Redacted::new(target.answers()?) })
    }
}

impl Target<'_> {
    /// The kernel and the initramfs.
    pub(crate) fn files(&self) -> Result<[PathBuf; 2], ProviderError> {
        let settings = &self.definition.settings;
        let (paths, hint) = match (&settings.kernel, &settings.initrd) {
            (Some(kernel), Some(initrd)) => {
                ([kernel, initrd].map(|path| expanded(path)), "correct `kernel` and `initrd`")
            }
            (None, None) if settings.preseed.is_some() => (
                ["linux", "initrd.gz"].map(|name| Path::new(DEBIAN_INSTALLER).join(name)),
                "install the package debian-installer-12-netboot-amd64, or set `kernel` and `initrd`",
            ),
            _ => {
                return Err(failed(format!("the installer of {} needs both `kernel` and `initrd`", self.name)).hint(
                    "set them to the files for network boot of the distribution, such as those in images/pxeboot",
                ));
            }
        };
        match paths.iter().find(|path| !path.is_file()) {
            Some(path) => Err(failed(format!("{} is missing", path.display())).hint(hint)),
            None => Ok(paths),
        }
    }

    fn document(&self, name: &str) -> String {
        format!("http://{{server}}{}", routes::document(self.definition.mac, name))
    }

    /// The installed system gets a static address, since nothing answers DHCP afterwards.
    fn arguments(&self) -> String {
        let (Self { definition, name, address }, url) = (self, self.document(ANSWERS));
        let settings = &definition.settings;
        let card = format!("BOOTIF=01-{}", definition.mac.to_string().replace(':', "-"));
        let mask = settings.subnet.filter(|_| !settings.proxy).map(|subnet| subnet.netmask());
        let gateway = settings.gateway.map(|gateway| gateway.to_string());
        if settings.kickstart.is_some() {
            let own = mask.map(|mask| format!("{address}::{}:{mask}:{name}:bootnet:none", gateway.unwrap_or_default()));
            let servers = settings.dns.iter().fold(String::new(), |text, server| format!("{text} nameserver={server}"));
            let network = own.unwrap_or_else(|| "bootnet:dhcp".to_owned());
            return format!("inst.ks={url} inst.text ifname=bootnet:{} ip={network}{servers}", definition.mac);
        }
        let network = mask.map(|mask| {
            // Without a name server, the installer would ask for one.
            let server = settings.dns.first().or(settings.gateway.as_ref()).unwrap_or(&Ipv4Addr::LOCALHOST);
            format!(
                " netcfg/disable_autoconfig=true netcfg/get_ipaddress={address} netcfg/get_netmask={mask} \
                 netcfg/get_gateway={} netcfg/get_nameservers={server} netcfg/confirm_static=true",
                gateway.as_deref().unwrap_or("none")
            )
        });
        format!(
            "auto=true priority=critical url={url} {card} interface=auto hostname={name} domain={}",
            network.unwrap_or_default()
        )
    }

    /// The rendered template. Unless it uses `join`, that command is added.
    pub(crate) fn answers(&self) -> Result<String, ProviderError> {
        let settings = &self.definition.settings;
        let path =
            expanded(settings.preseed.as_ref().or(settings.kickstart.as_ref()).expect("the mode has a template"));
        let shown = path.display();
        let bytes = fs_err::File::open(&path).and_then(|file| muster_stdx::read_at_most(file, TEMPLATE_BYTES_MAX));
        let bytes = bytes.map_err(|error| failed("cannot read the template".to_owned()).source(error))?;
        let bytes = bytes.ok_or_else(|| failed(format!("{shown} is larger than 256 KiB")))?;
        let text = text::decode(&shown, &bytes).map_err(|error| failed(error.to_string()).hint(NotText::HINT))?;
        self.render(&shown.to_string(), &text.replace("\r\n", "\n"))
    }

    fn render(&self, file: &str, template: &str) -> Result<String, ProviderError> {
        let (Self { definition, name, address }, url) = (self, self.document(JOIN));
        let settings = &definition.settings;
        let is_preseed = settings.preseed.is_some();
        let join = if is_preseed {
            format!("wget -O /tmp/muster-join {url} && sh /tmp/muster-join /target")
        } else {
            format!("curl -fsS -o /tmp/muster-join {url} && sh /tmp/muster-join /mnt/sysroot")
        };
        let values = context! {
            name => name.as_str(),
            mac => definition.mac.to_string(),
            address => address.to_string(),
            netmask => settings.subnet.map(|subnet| subnet.netmask().to_string()).unwrap_or_default(),
            gateway => settings.gateway.map(|gateway| gateway.to_string()).unwrap_or_default(),
            dns => settings.dns.iter().map(ToString::to_string).collect::<Vec<_>>(),
            disk => definition.boot.disk.clone().filter(|disk| crate::hardware::rule(disk).is_none()).map_or(minijinja::Value::UNDEFINED, minijinja::Value::from),
            join => join.as_str(),
        };
        let mut environment = Environment::new();
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        let text = muster_doc::template::parse(&environment, template).and_then(|parsed| parsed.render(values));
        let text = text.map_err(|error| {
            let Some(line) = error.line().map(|line| format!(":{line}")) else {
                return failed(format!("{file}: {}", error.detail().unwrap_or("it cannot be rendered")))
                    .hint("simplify the template");
            };
            failed(format!("{file}{line}: {}", error.kind())).hint(
                "a template has `name`, `mac`, `address`, `netmask`, `gateway`, `dns`, `join`, and `disk` if the host has \
                 that key; enclose other braces in `{% raw %}` and `{% endraw %}`",
            )
        })?;
        let active = || text.lines().filter(|line| !line.trim_start().starts_with('#'));
        if active().any(|line| line.contains(&join)) {
            Ok(format!("{text}\n"))
        } else if !is_preseed {
            Ok(format!("{text}\n\n%post --nochroot --erroronfail\n{join}\n%end\n"))
        } else if active().any(|line| line.contains("preseed/late_command")) {
            Err(failed(format!("{file} has a `late_command` that does not make the machine a node"))
                .hint("end that command with `; {{ join }}`"))
        } else {
            Ok(format!("{text}\n\nd-i preseed/late_command string {join}\n"))
        }
    }
}

/// The script that installs the agent in the new system, whose root is its argument.
pub(crate) fn join_script(mac: muster_types::Mac, program: &ServedFile) -> String {
    let url = format!("http://{{server}}{}", routes::file(&program.name));
    format!(
        "set -e\nprogram=$1{}\nmkdir -p \"${{program%/*}}\"\n\
         wget -q -O \"$program\" {url} || curl -fsS -o \"$program\" {url}\n\
         sha256sum \"$program\" | grep -q '^{}'\nchmod 755 \"$program\"\n\
         HOME=/root \"$program\" provider-helper metal join {{server}} {mac} \"$1\"\n",
        crate::messages::PROGRAM,
        program.sha256
    )
}

fn expanded(path: &Path) -> PathBuf {
    let below_home = path.strip_prefix("~").ok().zip(std::env::home_dir());
    below_home.map_or_else(|| path.to_owned(), |(rest, home)| home.join(rest))
}

fn failed(message: String) -> ProviderError {
    ProviderError::permanent("prepare the installer", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::settings::tree;

    fn rendered(kind: &str, template: &str) -> Result<String, String> {
        let own = tree(&format!("{{ subnet: 10.1.1.0/24, {kind}: /t, machine: {{ mac: '52:54:00:00:00:01' }} }}"));
        let (definition, name) = (Definition::new(None, Some(&own)).unwrap(), NodeName::new("db-1").unwrap());
        let target = Target { definition: &definition, name: &name, address: Ipv4Addr::new(10, 1, 1, 7) };
        target.render("t", template).map_err(|error| error.message)
    }

    #[test]
    fn each_installation_ends_with_one_join() {
        for (kind, template) in [
            ("preseed", "d-i netcfg/hostname string {{ name }} {{ address }}/{{ netmask }}"),
            ("preseed", "# {{ join }} db-1 10.1.1.7/255.255.255.0 preseed/late_command"),
            ("preseed", "# db-1 10.1.1.7/255.255.255.0\nd-i preseed/late_command string true; {{ join }}"),
            ("kickstart", "# {{ name }} {{ address }}/{{ netmask }}\n%post\ntrue\n%end"),
        ] {
            let text = rendered(kind, template).unwrap();
            let joins = text.lines().filter(|line| !line.starts_with('#') && line.contains("sh /tmp/muster-join"));
            assert!(
                joins.count() == 1 && text.contains("db-1 10.1.1.7/255.255.255.0") && text.ends_with('\n'),
                "{text}"
            );
        }
    }

    #[test]
    fn a_missing_disk_never_becomes_an_empty_name() {
        assert_eq!(
            rendered("kickstart", "text\nignoredisk --only-use={{ disk }}").unwrap_err(),
            "t:2: undefined value"
        );
        assert!(rendered("preseed", "d-i preseed/late_command string true").unwrap_err().contains("does not make"));
    }
}
