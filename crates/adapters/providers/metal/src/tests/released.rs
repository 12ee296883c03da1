//! Machines that version 0.3 has set up.

use std::io;
use std::path::Path;

use muster_provider::{AgentStream, Agents};

use super::*;
use crate::file::definition::Mode;
use crate::node_network::{NodeNetwork, ROUTER_UNIT};
use crate::repair::network::check;

/// Runs commands here, as on a node without nft.
struct Shell;

#[async_trait::async_trait]
impl Agents for Shell {
    async fn first_of(&self, _: &str) -> io::Result<Option<NodeName>> {
        Ok(None)
    }

    async fn connect(&self, _: &NodeName) -> io::Result<Box<dyn AgentStream>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn run(&self, _: &NodeName, command: &str, _: &Path) -> io::Result<()> {
        let status =
            std::process::Command::new("sh").args(["-c", &command.replace("/usr/sbin/", "/missing/")]).status()?;
        status.success().then_some(()).ok_or_else(|| io::ErrorKind::Other.into())
    }
}

#[tokio::test]
async fn an_unknown_file_is_replaced_only_on_request_and_a_router_needs_nft() {
    let (bench, file) = (Bench::new().await, tempfile::NamedTempFile::new().unwrap());
    let record =
        Record { address: muster_testkit::pxe::SERVER, ..bench.metal.records.get(&bench.claim("own", "")).unwrap() };
    let _agent = std::net::TcpListener::bind((record.address, muster_api::AGENT_PORT)).unwrap();
    bench.metal.use_agents(Arc::new(Shell));
    let mut new = NodeNetwork {
        files: [(file.path().display().to_string(), "new\n".to_owned())].into(),
        ..NodeNetwork::default()
    };

    for (text, is_accepted) in [("other\n", false), ("other\n# replace\n", true), ("new\n", true)] {
        fs_err::write(file.path(), text).unwrap();
        assert_eq!(check(&bench.metal, &record, &new).await.is_ok(), is_accepted, "{text}");
    }
    new.files.insert(ROUTER_UNIT.to_owned(), String::new());
    assert!(check(&bench.metal, &record, &new).await.unwrap_err().message.contains("needs nft"));
}

#[tokio::test]
async fn a_wider_subnet_is_planned_for_an_image_and_reported_for_an_installer() {
    let bench = Bench::new().await;
    let id = bench.claim("own", "");
    for (mode, keys, expected) in
        [(Mode::Disk, "", "-Address=10.93.1.1/24"), (Mode::Installer, "preseed: /p", "set up 10.93.1.0/24")]
    {
        bench.metal.records.update(&id, |record| (record.progress, record.mode) = (Progress::Ready, mode)).unwrap();
        let settings = Some(host("").merged(&tree(&format!("{{ proxy: false, subnet: 10.93.0.0/16, {keys} }}"))));
        let made_from =
            bench.metal.equivalent_definitions(&id, settings.as_ref(), None).into_iter().find(|it| it.contains("/24"));
        let wanted = WantedMachine {
            name: node(),
            group: "db".to_owned(),
            made_from,
            is_new: false,
            is_selected: true,
            may_destroy: false,
            image: None,
            content: ImageContent::default(),
            settings,
        };
        let plan = format!("{:?}", bench.metal.plan(&[wanted]).await.unwrap());
        assert!(plan.contains(expected), "{plan}");
    }
}

#[tokio::test]
async fn only_ipmi_is_asked_for_bios_because_of_an_earlier_boot() {
    let bench = Bench::new().await;
    for (protocol, expected) in [("ipmi", Some(false)), ("redfish", None)] {
        let boot = Definition::new(None, Some(&host(&format!("bmc: '{protocol}://10.93.1.1'")))).unwrap().boot;
        bench.metal.bmcs.change(boot.bmc.as_ref().unwrap(), |learned| learned.is_uefi = Some(false)).unwrap();
        assert_eq!(bench.metal.bmcs.of(&boot).unwrap().unwrap().learned().is_uefi, expected);
    }
}
