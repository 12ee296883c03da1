//! Describes, boots and removes clusters on EC2. A description is a cluster file with the one group `node`.

use std::io::ErrorKind;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::output::Printer;
use serde_json::{Value, json};

use crate::archive;
use crate::arguments::Arguments;
use crate::cluster::Cluster;

/// Creates a security group from its name, its description and its open ranges of TCP ports.
pub type CreateGroup = fn(&str, &str, &[(u16, u16)]) -> Result<ExitStatus, Failure>;

/// ssh, the web server of a local CDN, and Sirikata's own servers.
const OPEN_PORTS: [(u16, u16); 3] = [(22, 22), (80, 80), (6000, 10_000)];
const HOME: &str = "/home/ubuntu";

pub(crate) fn create_group(
    [name, description]: [&str; 2],
    create: CreateGroup,
    printer: &Printer,
) -> Result<ExitStatus, Failure> {
    let status = create(name, description, &OPEN_PORTS)?;
    printer.note(&format!(
        "The security group {name} admits ping and the TCP ports 22, 80 and 6000 to 10000 from everywhere."
    ));
    printer.note(
        "Nodes of a cluster reach each other without it. It belongs to no cluster, and stays until you delete it.",
    );
    Ok(status)
}

pub(crate) fn create(
    cluster: &Cluster<'_>,
    [size, puppet_master, key]: [&str; 3],
    arguments: &Arguments,
    printer: &Printer,
) -> Result<ExitStatus, Failure> {
    let count: u32 = size.parse().map_err(|_| Failure::usage(format!("`{size}` is not a number of nodes"), ""))?;
    let setting = |option: &str, variable: &str| {
        let value = arguments.option(option).map(str::to_owned).or_else(|| std::env::var(variable).ok());
        value.filter(|value| !value.is_empty())
    };
    let mut ec2 = json!({ "key_name": key });
    for (key, option, variable) in [("instance_type", "instance-type", "INSTANCE_TYPE"), ("image", "ami", "BASE_AMI")] {
        if let Some(value) = setting(option, variable) {
            ec2[key] = value.into();
        }
    }
    if let Some(group) = setting("group", "SECURITY_GROUP") {
        // As without a group of the user's, which may lack these ports.
        (ec2["security_groups"], ec2["allow_from"]) = (json!([group]), json!(["0.0.0.0/0"]));
    }
    let sirikata = format!("{HOME}/sirikata");
    let node = json!({
        "count": count,
        "tags": { "username": "ubuntu", "sirikata_path": sirikata, "default_working_path": HOME, "workspace_path": HOME },
        "cloud_init": { "runcmd": ["id ubuntu || useradd --create-home --shell /bin/bash ubuntu"] },
    });
    let mut description = json!({ "cluster": cluster.0, "provider": "ec2", "ec2": ec2, "groups": { "node": node } });
    if count == 2 {
        // Services on two nodes need this choice.
        description["failover"] = json!({ "prefer": "safety" });
        printer.note("With two nodes, services stop while the first one is down. With three, any node may fail.");
    }
    let (file, text) = (cluster.file()?, format!("{description:#}\n"));
    match fs_err::read_to_string(&file) {
        Ok(found) if found != text => {
            let hint = format!("edit it, or remove it with `ec2 destroy {}`", cluster.0);
            return Err(Failure::usage(format!("{file} exists already, with other settings"), hint));
        }
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => fs_err::write(&file, text)?,
    }
    printer.note(&format!("The Puppet master {puppet_master} is not needed: agents configure the nodes."));
    printer.note(&format!("Wrote the cluster file {file}; `ec2 nodes boot {}` creates the nodes.", cluster.0));
    Ok(ExitStatus::DONE)
}

/// With a price, the nodes are spot instances.
pub(crate) fn boot(cluster: &Cluster<'_>, price: Option<&str>) -> Result<ExitStatus, Failure> {
    let file = cluster.file()?;
    let text = fs_err::read_to_string(&file)
        .map_err(|error| Failure::usage(error, "describe the cluster with `ec2 create`, in the same folder"))?;
    let price = price.map(|text| {
        let price = text.parse::<f64>().ok().filter(|price| price.is_finite() && *price > 0.0);
        price.ok_or_else(|| Failure::usage(format!("`{text}` is not a price"), "give dollars an hour, such as 0.01"))
    });
    let (price, mut description) = (price.transpose()?, serde_json::from_str::<Value>(&text).unwrap_or_default());
    match (description.get_mut("ec2").and_then(Value::as_object_mut), price) {
        (Some(ec2), _) if ec2.get("max_price").and_then(Value::as_f64) != price => {
            ec2.shift_remove("max_price");
            ec2.extend(price.map(|price| ("max_price".to_owned(), price.into())));
            fs_err::write(&file, format!("{description:#}\n"))?;
        }
        (None, Some(_)) => {
            let hint = "set `ec2: { max_price: PRICE }` in it, and use `ec2 nodes boot`";
            return Err(Failure::usage(format!("{file} is no longer as `ec2 create` wrote it"), hint));
        }
        _ => {}
    }
    match (cluster.run(&["up", &file])?, archive::published()) {
        (ExitStatus::DONE, Some(archive)) => archive::install(cluster, &archive),
        (status, _) => Ok(status),
    }
}

/// Muster knows the instances that it has requested, so this only waits for them.
pub(crate) fn import(cluster: &Cluster<'_>, instances: &[&str], printer: &Printer) -> Result<ExitStatus, Failure> {
    let known = cluster.document(&["status"], "nodes")?;
    if let Some(other) = instances.iter().find(|id| known.iter().all(|node| node["id"] != **id)) {
        let hint = "list such machines in `hosts` of a group, or use `adhoc create`: Muster never terminates them";
        return Err(Failure::usage(format!("{other} was not created for cluster {}", cluster.0), hint));
    }
    printer.note("An import is not needed: the spot instances are nodes of the cluster already.");
    cluster.run(&["up", "--saved"])
}

pub(crate) fn destroy(cluster: &Cluster<'_>) -> Result<ExitStatus, Failure> {
    if cluster.document(&["ls"], "clusters")?.iter().any(|listed| listed["name"] == cluster.0) {
        let hint = format!("terminate them first: `ec2 nodes terminate {}`", cluster.0);
        return Err(Failure::new(format!("cluster {} may still have nodes", cluster.0), hint, ExitStatus::FAILED));
    }
    fs_err::remove_file(cluster.file()?)?;
    Ok(ExitStatus::DONE)
}
