//! Tests the files for a node's networks. The soak `metal` runs them.

use super::*;
use crate::file::settings::{read, tree};

fn network(keys: &str) -> Result<NodeNetwork, ProviderError> {
    let (settings, mistakes) = read(Some(&tree(&format!("{{ subnet: 10.1.1.0/24, gateway: 10.1.1.1, {keys} }}"))));
    assert!(mistakes.is_empty(), "{mistakes:?}");
    NodeNetwork::new(&settings, "52:54:00:00:00:01".parse().unwrap(), Ipv4Addr::new(10, 1, 1, 7))
}

#[test]
fn without_new_settings_a_node_has_the_released_file() {
    let released =
        "[Match]\nPermanentMACAddress=52:54:00:00:00:01\n\n[Network]\nAddress=10.1.1.7/24\nGateway=10.1.1.1\n";
    assert_eq!(network("").unwrap().files[BOOT_FILE], released);
}

#[test]
fn a_vlan_on_a_bond_needs_its_cards_and_raises_its_mtu() {
    let cards = "trunk: { card: [eno2, eno3] }, storage: { card: trunk, vlan: 20, mtu: 9000, address: 10.2.0.0/16 }";
    let new = network(&format!("cards: {{ {cards} }}")).unwrap();
    assert_eq!(Vec::from_iter(&new.cards), ["eno2", "eno3"]);
    assert_eq!(new.addresses["storage"], "10.2.1.7/16");
    assert!(network("").unwrap().differences(&new).ends_with("trunk.network +MTUBytes=9000 +VLAN=storage"));
    let missing = new.require_cards(&Hardware::default(), "52:54:00:00:00:01".parse().unwrap()).unwrap_err();
    assert!(missing.message.contains("no further card `eno2`"));
}

#[test]
fn settings_that_cannot_work_are_refused() {
    for (keys, expected) in [
        ("router: true", "two networks"),
        ("cards: { a: { card: eno2, address: 10.0.0.0/8 } }", "overlaps"),
        ("cards: { a: { card: eno2, address: 10.2.0.0/29 } }", "no address for 10.1.1.7"),
        ("cards: { a: { card: boot, vlan: 2, mtu: 9000 } }", "larger MTU"),
    ] {
        assert!(network(keys).unwrap_err().message.contains(expected), "{keys}");
    }
}
