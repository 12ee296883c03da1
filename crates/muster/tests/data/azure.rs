//! Azure Blob Storage through `OpenDAL`, with Azurite as the server.

use std::net::TcpStream;
use std::process::Command;

use muster_testkit::{Network, PATIENCE, Running, assert_says, figure, require_networks, wait_for};

use crate::Lab;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/azurite");
const KEY: &str = "c2VjcmV0IG9mIHRoZSB0ZXN0ZXI=";
const ENDPOINT: &str = "http://127.0.0.1:10000/tester";

#[test]
#[ignore = "soak opendal"]
fn azure_stores_files() {
    require_networks();
    let packages = ["azurite@3", "@azure/storage-blob@12"];
    assert!(
        Command::new("npm")
            .args(["install", "--silent", "--prefix", FOLDER])
            .args(packages)
            .status()
            .unwrap()
            .success()
    );
    let network = Network::new();
    let _inside = network.enter();
    let settings = [("ENDPOINT", ENDPOINT), ("ACCOUNT_NAME", "tester"), ("ACCOUNT_KEY", KEY)];
    let lab = Lab::of(
        Lab::new()
            .sandbox
            .with_variable("OPENDAL_AZBLOB_ENDPOINT", ENDPOINT.into())
            .with_variable("OPENDAL_AZBLOB_ACCOUNT_NAME", "tester".into())
            .with_variable("OPENDAL_AZBLOB_ACCOUNT_KEY", KEY.into()),
    );
    let mut azurite = Command::new(format!("{FOLDER}/node_modules/.bin/azurite-blob"));
    azurite.args(["--silent", "--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck"]);
    azurite.env("AZURITE_ACCOUNTS", format!("tester:{KEY}")).current_dir(lab.sandbox.work());
    let server = Running::start(azurite);
    wait_for("Azurite", PATIENCE, || TcpStream::connect("127.0.0.1:10000").ok());
    assert_says(&lab.muster("data mkdir azblob://lab").exits(64), "cannot be created");
    let create = "const { ContainerClient, StorageSharedKeyCredential: Key } = require('@azure/storage-blob');
        const { ENDPOINT, ACCOUNT_NAME, ACCOUNT_KEY } = process.env;
        new ContainerClient(`${ENDPOINT}/lab`, new Key(ACCOUNT_NAME, ACCOUNT_KEY)).create()";
    assert!(Command::new("node").args(["-e", create]).envs(settings).current_dir(FOLDER).status().unwrap().success());

    crate::systems::exercise(&lab, "azblob://lab/top");
    lab.sandbox.write("edge ", "");
    let refused = lab.sandbox.muster(&["copy", "edge ", "azblob://lab/"]);
    assert_says(&refused, "begins or ends with a space");
    let wrong = lab.shell("OPENDAL_AZBLOB_ACCOUNT_KEY=d3Jvbmc= muster data ls azblob://lab 2>&1 || echo exit $?");
    assert!(wrong.contains("OPENDAL_AZBLOB_*") && wrong.ends_with("exit 77\n"), "{wrong}");
    figure("azure_s", server.elapsed().as_secs());
    server.kill();
}
