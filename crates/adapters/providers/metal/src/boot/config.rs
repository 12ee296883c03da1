//! Turns records into the configuration of a boot service, with the files that it needs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_api::AGENT_PORT;
use muster_netboot::{
    Addressing, Boot, BootConfig, BootMachine, Document, InterfaceChoice, LOADERS, Linux, Loader, Wake,
};
use muster_provider::ProviderError;
use muster_types::Timestamp;

use crate::file::definition::Mode;
use crate::file::installer::{self, ANSWERS, JOIN};
use crate::file::settings::Settings;
use crate::messages::{BOOT, BOOTSTRAP, BootDocument, HTTP_PORT, ORDER, ServedFile};
use crate::metal::Metal;
use crate::record::migrations;
use crate::record::{Image, Progress, Record};

/// After a power cut, a head resets a silent machine this often.
const WAKE_ATTEMPTS: u32 = 5;
/// Long enough for the self-test of most servers.
const WAKE_AFTER: Duration = Duration::from_mins(5);

/// The source and the SHA-256 of files, by their names at the service. The source is `None` if it no longer exists.
pub(crate) type Files = BTreeMap<String, (Option<PathBuf>, String)>;

pub(crate) fn addressing(settings: &Settings) -> Result<Addressing, ProviderError> {
    match settings.subnet {
        _ if settings.proxy => Ok(Addressing::Proxy),
        Some(subnet) => Ok(Addressing::Own { subnet, gateway: settings.gateway, dns: settings.dns.clone() }),
        None => Err(ProviderError::permanent("boot", "the file does not say which addresses the machines get")
            .hint("set `subnet` under `metal`, or `proxy: true` if the site's DHCP server gives them")),
    }
}

/// The first stage of an image.
pub(crate) fn first_stage(image: &Image, program: &ServedFile, arguments: &str) -> Linux {
    let arguments = format!("boot=muster muster.program={} noresume quiet {arguments}", program.name);
    Linux { kernel: image.kernel.name.clone(), initrds: vec![image.initrd.name.clone()], arguments: vec![arguments] }
}

/// A machine that has not been told to boot gets no boot file.
fn boot(record: &Record) -> Boot {
    match &record.installer {
        _ if !record.gets_boot_files() => Boot::Disk,
        Some(installer) => Boot::Linux(Linux {
            kernel: installer.kernel.1.name.clone(),
            initrds: vec![installer.initrd.1.name.clone()],
            arguments: vec![
                installer.arguments.clone(),
                record.boot.arguments.clone(),
                "---".to_owned(),
                consoles(record),
            ],
        }),
        None => Boot::Linux(first_stage(&record.image, &record.program, &kernel_arguments(record))),
    }
}

/// The last one gets the output of the first stage.
fn consoles(record: &Record) -> String {
    format!("console=tty0 console={}", record.boot.console)
}

pub(crate) fn kernel_arguments(record: &Record) -> String {
    format!("{} {}", consoles(record), record.boot.arguments)
}

/// Without documents and files, which is enough for explanations.
pub(crate) fn machine(record: &Record) -> BootMachine {
    BootMachine {
        loader: match record.boot.loader.as_str() {
            "ipxe" => Loader::Ipxe,
            "grub" => Loader::Grub,
            _ => Loader::Auto,
        },
        order: record.attempt.id.clone(),
        once: record.mode != Mode::Diskless,
        needs_holder: record.has_order_to_write(),
        committing_document: record.installer.as_ref().map(|_| ANSWERS.to_owned()),
        ..BootMachine::new(record.mac, record.name.as_str(), record.address, boot(record))
    }
}

pub(crate) fn config(
    metal: &Metal,
    interface: InterfaceChoice,
    records: &[Record],
) -> Result<(BootConfig, Files), ProviderError> {
    let port = metal.settings.http_port.unwrap_or(HTTP_PORT);
    let (mut config, mut files) = (BootConfig::new(interface, addressing(&metal.settings)?, port), Files::new());
    let program = metal.program_path()?;
    let mut loaders: BTreeMap<&str, ServedFile> = BTreeMap::new();
    // The loaders are those of the machine that was booted last.
    let mut records: Vec<&Record> = records.iter().collect();
    records.sort_by_key(|record| (record.attempt.begun_at.unwrap_or(Timestamp::MAX), record.mac));
    for record in records {
        let mut machine =
            BootMachine { documents: documents(metal, record)?, wake: wake(metal, record)?, ..machine(record) };
        let mut add =
            |file: &ServedFile, source: Option<PathBuf>| files.insert(file.name.clone(), (source, file.sha256.clone()));
        add(&record.program, Some(program.clone()));
        let path = Path::new(&record.boot.loader);
        if path.is_absolute() {
            if !loaders.contains_key(record.boot.loader.as_str()) {
                loaders.insert(&record.boot.loader, own_loader(path)?);
            }
            let file = &loaders[record.boot.loader.as_str()];
            add(file, Some(path.to_owned()));
            machine.loader = Loader::File(file.name.clone());
        }
        for (path, file) in record.installer.iter().flat_map(|installer| [&installer.kernel, &installer.initrd]) {
            add(file, Some(path.clone()));
        }
        add_image(metal, &record.image, record.installer.is_none(), &mut files);
        let previous = record.previous_image.iter().flat_map(|image| [&image.kernel, &image.initrd, &image.root]);
        config.kept_files.extend(previous.map(|file| file.name.clone()));
        config.machines.push(machine);
    }
    config.machines.sort_by_key(|machine| machine.mac);
    config.kept_files.extend(files.keys().filter(|name| !LOADERS.contains(&name.as_str())).cloned());
    Ok((config, files))
}

/// Firmware recognises a loader by the ending of its name.
pub(crate) fn own_loader(path: &Path) -> Result<ServedFile, ProviderError> {
    let unreadable =
        |error| ProviderError::permanent("boot", "cannot read the loader").hint("correct `loader`").source(error);
    let file = ServedFile::of("loader", path).map_err(unreadable)?;
    let ending = path.extension().map(|ending| format!(".{}", ending.to_string_lossy())).unwrap_or_default();
    Ok(ServedFile { name: file.name + &ending, ..file })
}

fn add_image(metal: &Metal, image: &Image, with_system: bool, files: &mut Files) {
    let stored = metal.images.files(&image.id);
    let system = [("kernel", &image.kernel), ("initrd", &image.initrd), ("root", &image.root)];
    for (name, file) in system.into_iter().filter(|_| with_system) {
        let source = stored.as_ref().filter(|stored| stored.sha256.get(name) == Some(&file.sha256));
        files.insert(file.name.clone(), (source.map(|stored| stored.folder.join(name)), file.sha256.clone()));
    }
    for (name, stored) in LOADERS.into_iter().filter_map(|name| Some((name, stored.as_ref()?))) {
        let sha256 = stored.sha256.get(name).cloned().unwrap_or_default();
        files.insert(name.to_owned(), (Some(stored.folder.join(name)), sha256));
    }
}

fn documents(metal: &Metal, record: &Record) -> Result<BTreeMap<String, Document>, ProviderError> {
    let begun = record.attempt.begun_at.or(record.attempt.consented_at).unwrap_or_else(Timestamp::now);
    let until = Some(begun.checked_add(metal.boot_timeout(record.mode)).unwrap_or(Timestamp::MAX));
    let limited = |name: &str, text: &str| (name.to_owned(), Document { text: text.to_owned(), until });
    Ok(match &record.installer {
        _ if !record.gets_boot_files() => BTreeMap::new(),
        Some(installer) => BTreeMap::from([
            limited(ANSWERS, installer.answers.expose()),
            limited(JOIN, &installer::join_script(record.mac, &record.program)),
            limited(BOOTSTRAP, record.user_data.expose()),
        ]),
        None => {
            let boot = BootDocument {
                name: record.name.clone(),
                token: record.token.clone(),
                is_diskless: record.mode == Mode::Diskless,
                root: record.image.root.clone(),
                address: migrations::static_address(record, &metal.settings),
                network: migrations::network_of(record, &metal.settings, None)?.files,
                arguments: kernel_arguments(record),
            };
            let boot = Document { text: serde_json::json!(boot).to_string(), until: None };
            let order =
                record.attempt.order.iter().filter(|_| !record.attempt.is_done).map(|(_, order)| limited(ORDER, order));
            order.chain([(BOOT.to_owned(), boot)]).collect()
        }
    })
}

/// Only for a machine that should run, and only if the file lets its head have the password.
fn wake(metal: &Metal, record: &Record) -> Result<Option<Wake>, ProviderError> {
    let should_run = record.mode == Mode::Diskless && record.progress == Progress::Ready && !record.is_stopped;
    let is_wanted = should_run && record.boot.power_from_head && record.boot.boot_from.is_some();
    let Some(bmc) = record.boot.bmc.clone().filter(|_| is_wanted) else { return Ok(None) };
    let (credentials, learned) = (metal.bmcs.credentials(&bmc, &record.boot)?, metal.bmcs.learned(&bmc, &record.boot)?);
    let after = metal.settings.restart_time.unwrap_or(WAKE_AFTER);
    Ok(Some(Wake { bmc, credentials, learned, port: AGENT_PORT, after, attempts: WAKE_ATTEMPTS }))
}
