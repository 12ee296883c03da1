//! Checks the provider against the ways in which clouds differ and fail, one at a time.

use std::time::Duration;

use muster_cloud_sim::update_cloud_resources;
use muster_provider::{Factory as _, MachineBatch, MachineRequest, MachineState, Size, Tags, Verdict};
use muster_provider_openstack::OpenStackFactory;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::server::{Fault, Variation, text};
use crate::simulated::{Simulated, batch, block, refused, request, running};

const OF_A_NODE: [&str; 4] = ["servers", "ports", "floatingips", "volumes"];

fn cloud_with(variation: Variation) -> Simulated {
    let cloud = Simulated::new();
    cloud.server.state().variations.push(variation);
    cloud
}

fn counts(cloud: &Simulated) -> [usize; 4] {
    OF_A_NODE.map(|kind| cloud.count(kind))
}

#[tokio::test(start_paused = true)]
async fn a_gateway_that_times_out_on_every_create_causes_no_duplicate() {
    let cloud = Simulated::new();
    let is_slow = |kind: &str| OF_A_NODE.contains(&kind) || kind == "security-groups";
    let late = Fault::GatewayTimeout(Duration::from_secs(40));
    cloud.server.set_faults(move |call| (call.method == "POST" && is_slow(&call.path[1])).then_some(late));
    let provider = cloud.provider("volume_size: 10G");
    let machine = running(&*provider, 1).await;
    assert_eq!((counts(&cloud), cloud.count("security_groups")), ([1; 4], 1));
    provider.destroy(&machine.id).await.unwrap();
    assert_eq!(counts(&cloud), [0; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_create_that_is_killed_at_any_request_ends_with_one_resource_of_each_kind() {
    for step in 0..60 {
        let cloud = Simulated::new();
        cloud.server.set_faults(|call| {
            (call.method == "POST" && OF_A_NODE.contains(&call.path[1].as_str()))
                .then_some(Fault::GatewayTimeout(Duration::from_secs(3)))
        });
        let open = || cloud.provider("volume_size: 10G");
        timeout(Duration::from_millis(330 * step), open().create(&request(1))).await.ok();
        cloud.server.set_faults(|_| None);
        running(&*open(), 1).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(counts(&cloud), [1; 4], "step {step}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_eleventh_server_is_refused_in_advance_and_leaves_nothing() {
    let cloud = Simulated::new();
    let provider = cloud.provider("");
    refused(provider.preflight(&[batch(6), batch(5)]).await, &["servers: 11 needed, 10 of 10 free", "quota of 11"]);
    let report = provider.preflight(&[batch(10)]).await.unwrap();
    assert!(report.iter().any(|finding| finding.verdict == Verdict::Gap && finding.topic == "quota"));
    for number in 1..=10 {
        running(&*provider, number).await;
    }
    refused(provider.create(&request(11)).await, &["Quota exceeded", "higher quota"]);
    refused(cloud.provider("volume_size: 5T").create(&request(11)).await, &["Cinder", "higher quota"]);
    assert_eq!(counts(&cloud), [10, 10, 10, 0]);
    // Starting a server needs no further quota.
    provider.capabilities().power_off.unwrap().stop(&provider.list(&Tags::new()).await.unwrap()[9].id).await.unwrap();
    provider.preflight(&[batch(1)]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn all_wrong_names_and_values_are_reported_together() {
    let cloud = Simulated::new();
    let wrong =
        "image: debian12, flavor: huge, network: privat, key_name: k, security_groups: web, availability_zone: z";
    let batches = [wrong, "region: Two"].map(|group| MachineBatch { settings: Some(block(group)), ..batch(1) });
    let expected =
        ["7 of", "`debian-12`?", "m1.small", "`private`?", "laptop", "group `web`", "zone `z`", "own `region`"];
    refused(cloud.provider("").preflight(&batches).await, &expected);

    let factory = OpenStackFactory { program: "muster".into(), ssh_config: None };
    let wrong = block("floating_ip: maybe, volume_size: big, allow_from: [10.0.0.0/33], flavour: x, config_drive: 2");
    assert_eq!(factory.check(Some(&wrong)).len(), 5);
    refused(cloud_with(Variation::TooOld).provider("").list(&Tags::new()).await, &["2.52"]);
}

#[tokio::test(start_paused = true)]
async fn a_size_selects_a_flavor_and_one_without_a_disk_gets_a_volume() {
    let cloud = Simulated::new();
    cloud
        .server
        .state()
        .all("flavors")
        .push(json!({ "id": "d", "name": "diskless", "vcpus": 4, "ram": 8192, "disk": 0 }));
    let sized = |cpus| MachineRequest { size: Size { cpus: Some(cpus), ..Size::default() }, ..request(1) };
    refused(cloud.provider("").create(&sized(5.0)).await, &["no flavor has 5 CPUs"]);
    cloud.provider("").create(&sized(3.0)).await.unwrap();
    assert_eq!(cloud.server.state().all("servers")[0]["flavorRef"], "d");
    assert_eq!(counts(&cloud), [1; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_cloud_without_floating_ips_works_with_a_warning() {
    let cloud = cloud_with(Variation::NoFloatingIps);
    cloud.server.state().all("networks").retain(|network| network["name"] == "private");
    refused(cloud.provider("floating_ip: true").preflight(&[batch(1)]).await, &["no floating IPs", "`jump`"]);
    let provider = cloud.provider("");
    let report = provider.preflight(&[batch(1)]).await.unwrap();
    assert!(report.iter().any(|finding| finding.found == "no node gets a floating IP"));
    provider.destroy(&running(&*provider, 1).await.id).await.unwrap();
    provider.release().await.unwrap();
    assert_eq!(cloud.server.state().leftovers(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn one_of_several_networks_must_be_chosen() {
    let cloud = Simulated::new();
    let storage = |id| json!({ "id": id, "name": "storage", "project_id": crate::server::project(), "port_security_enabled": false });
    cloud.server.state().all("networks").extend([storage("s1"), storage("s2")]);
    refused(cloud.provider("").create(&request(1)).await, &["several networks", "private, storage"]);
    refused(cloud.provider("network: storage").create(&request(1)).await, &["s1, s2"]);
    running(&*cloud.provider("network: s1"), 1).await;
    assert_eq!((counts(&cloud), cloud.count("security_groups")), ([1, 1, 0, 0], 0));
    running(&*cloud.provider("network: [private, s2]"), 2).await;
    assert_eq!(cloud.server.state().all("servers")[1]["networks"][1], json!({ "uuid": "s2" }));
}

#[tokio::test(start_paused = true)]
async fn an_address_that_cannot_be_deleted_is_reported_and_used_again() {
    let cloud = cloud_with(Variation::AddressesCannotBeDeleted);
    let provider = cloud.provider("");
    for number in 1..=2 {
        provider.destroy(&running(&*provider, number).await.id).await.unwrap();
        provider.release().await.unwrap();
        assert_eq!(cloud.server.state().leftovers(), ["floatingips"]);
        assert!(
            provider
                .capabilities()
                .progress
                .unwrap()
                .take_warnings()
                .concat()
                .contains("does not allow deleting the floating IP 10.91.")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn addresses_of_the_user_are_taken_only_on_request_and_never_deleted() {
    let cloud = Simulated::new();
    let own = cloud.server.state().add("floatingip", &json!({ "port_id": null }));
    let named = format!("floating_ip: {}", text(&own["floating_ip_address"]));
    for (settings, addresses) in [("", 2), ("floating_ip: reuse", 1), (&named, 1), ("type: nova, floating_ip: no", 1)] {
        let provider = cloud.provider(settings);
        let machine = running(&*provider, 1).await;
        assert_eq!(cloud.count("floatingips"), addresses, "{settings}");
        assert!(cloud.server.state().all("floatingips")[addresses - 1]["port_id"].is_string());
        provider.destroy(&machine.id).await.unwrap();
        provider.release().await.unwrap();
        assert_eq!(*cloud.server.state().all("floatingips"), std::slice::from_ref(&own));
    }
}

#[tokio::test(start_paused = true)]
async fn a_persistent_volume_outlives_its_cluster() {
    let cloud = cloud_with(Variation::SoftDelete);
    let provider = cloud.provider("volume_persist: true");
    provider.destroy(&running(&*provider, 1).await.id).await.unwrap();
    provider.release().await.unwrap();
    sleep(Duration::from_mins(1)).await;
    assert_eq!(cloud.server.state().leftovers(), ["volumes"]);
    assert!(provider.capabilities().progress.unwrap().take_warnings().concat().contains("of web-1 is kept"));
    assert_eq!(provider.capabilities().account.unwrap().resources().await.unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn resources_go_with_a_deleted_server_but_not_with_an_unlisted_one() {
    let cloud = Simulated::new();
    let deleted = running(&*cloud.provider(""), 1).await;
    let unlisted = running(&*cloud.provider(""), 2).await;
    cloud.server.state().act(json!(deleted.id), "delete");
    cloud.server.state().variations.push(Variation::CellDown);
    sleep(Duration::from_mins(3)).await;
    let provider = cloud.provider("");
    update_cloud_resources(&*provider).await;
    assert!(provider.release().await.is_err());
    assert_eq!(provider.create(&request(2)).await.unwrap().id, unlisted.id);
    assert_eq!(counts(&cloud), [1, 1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn servers_start_from_any_state_or_give_the_reason() {
    let cloud = Simulated::new();
    let provider = cloud.provider("");
    let id = running(&*provider, 1).await.id;
    for status in ["PAUSED", "SUSPENDED", "SHELVED_OFFLOADED", "ERROR"] {
        cloud.server.state().all("servers")[0]["status"] = status.into();
        provider.start(&id).await.unwrap();
        assert_eq!(cloud.server.state().all("servers")[0]["status"], "ACTIVE");
    }
    cloud.server.state().all("servers")[0]["locked"] = true.into();
    refused(provider.destroy(&id).await, &["openstack server unlock"]);

    cloud.server.state().variations.push(Variation::NoValidHost);
    let failed = running(&*provider, 2).await;
    assert_eq!(failed.state, MachineState::Failed);
    refused(provider.start(&failed.id).await, &["No valid host", "muster node replace"]);
    provider.destroy(&failed.id).await.unwrap();
    assert_eq!(counts(&cloud), [1, 1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn allow_from_replaces_the_rules_of_a_running_cluster() {
    let cloud = Simulated::new();
    running(&*cloud.provider(""), 1).await;
    update_cloud_resources(&*cloud.provider("allow_from: 192.0.2.7")).await;
    let rules = cloud.server.state().all("security_group_rules").clone();
    let sources: Vec<_> =
        rules.iter().map(|rule| (text(&rule["remote_ip_prefix"]), rule["port_range_min"].as_u64())).collect();
    assert_eq!(sources, [("", None), ("", None), ("192.0.2.7/32", Some(22)), ("192.0.2.7/32", Some(7374))]);
    for (settings, from_outside) in [("", 4), ("security_groups: [default]", 0)] {
        update_cloud_resources(&*cloud.provider(settings)).await;
        assert_eq!(cloud.count("security_group_rules"), 2 + from_outside, "{settings}");
    }
}

#[tokio::test(start_paused = true)]
async fn added_disks_exist_once_despite_late_requests_and_kills_and_end_with_their_machine() {
    for step in 0..12 {
        let cloud = Simulated::new();
        let provider = cloud.provider("");
        let id = running(&*provider, 1).await.id;
        let late = Fault::GatewayTimeout(Duration::from_secs(3));
        cloud.server.set_faults(move |call| (call.method == "POST" && call.path[1] == "volumes").then_some(late));
        let (disks, size) = (provider.capabilities().disks.unwrap(), muster_types::ByteSize(1500 << 20));
        for name in ["data.1", "data.2"] {
            timeout(Duration::from_millis(step * step * 50), disks.attach_disk(&id, name, size)).await.ok();
            assert_eq!(disks.attach_disk(&id, name, size).await.unwrap().size.0, 2 << 30);
        }
        // A later command removes abandoned resources.
        sleep(Duration::from_mins(10)).await;
        let later = cloud.provider("");
        update_cloud_resources(&*later).await;
        assert_eq!(
            (cloud.count("volumes"), later.capabilities().progress.unwrap().take_warnings()),
            (2, Vec::new()),
            "step {step}"
        );
        disks.remove_disk(&id, "data.1").await.unwrap();
        disks.remove_disk(&id, "data.1").await.unwrap();
        assert_eq!((disks.list_disks(&id).await.unwrap()[0].name.as_str(), cloud.count("volumes")), ("data.2", 1));
        provider.destroy(&id).await.unwrap();
        assert_eq!(counts(&cloud), [0; 4], "step {step}");
    }
}

#[tokio::test(start_paused = true)]
async fn open_ports_belong_to_one_group_and_change_on_its_servers() {
    let cloud = Simulated::new();
    let provider = cloud.provider("");
    let (before, after) = (block("open: { 443: 192.0.2.0/24 }"), block("open: { 53/udp: 192.0.2.0/24 }"));
    let id = provider.create(&MachineRequest { settings: Some(before.clone()), ..request(1) }).await.unwrap().id;
    let machine = provider.wait_running(&id).await.unwrap();
    running(&*provider, 2).await;
    let ports_with = |number: u16| {
        let mut state = cloud.server.state();
        let rules = state.all("security_group_rules").iter().filter(|rule| rule["port_range_min"] == number);
        let groups: Vec<_> = rules.map(|rule| rule["security_group_id"].clone()).collect();
        let has_group = |port: &&serde_json::Value| {
            port["security_groups"].as_array().is_some_and(|all| all.iter().any(|it| groups.contains(it)))
        };
        state.all("ports").iter().filter(has_group).count()
    };
    assert_eq!([22, 443, 53].map(ports_with), [2, 1, 0]);

    let resources = provider.capabilities().cloud_resources.unwrap();
    assert_eq!(resources.difference(&machine, Some(&after)).unwrap().changes, ["open only UDP 53 to 192.0.2.0/24"]);
    for (is_reverted, expected) in [(false, [2, 1, 1]), (true, [2, 1, 0])] {
        let edit = muster_provider::EditedSettings { former: Some(&before), new: Some(&after), is_reverted };
        resources.open_ports_of(&id, edit).await.unwrap();
        assert_eq!([22, 443, 53].map(ports_with), expected);
    }
    resources.update(&id, Some(&after)).await.unwrap();
    assert_eq!([22, 443, 53].map(ports_with), [2, 0, 1]);
    for machine in provider.list(&Tags::new()).await.unwrap() {
        assert!(resources.difference(&machine, (machine.id == id).then_some(&after)).unwrap().changes.is_empty());
        provider.destroy(&machine.id).await.unwrap();
    }
    provider.release().await.unwrap();
    assert_eq!(cloud.count("security_groups"), 0);
}
