//! Tests the validation of configurations.

use muster_netboot::{Boot, BootConfig, Linux, Loader};

use crate::{config_of, linux};

#[test]
fn mistakes_are_refused_with_their_place() {
    fn arguments(config: &mut BootConfig, text: &str) {
        config.machines[0].boot = Boot::Linux(Linux { arguments: vec![text.to_owned()], ..linux() });
    }
    type Change = fn(&mut BootConfig);
    let cases: [(Change, &str); 9] = [
        (|config| config.machines[1].mac = config.machines[0].mac, "two machines have the MAC 52:54:00:93:01:01"),
        (|config| config.machines[1].address = config.machines[0].address, "two machines have the address 10.93.1.1"),
        (|config| config.machines[0].address = [10, 94, 0, 1].into(), "10.94.0.1 is not an address"),
        (|config| config.machines[0].address = [10, 93, 255, 255].into(), "10.93.255.255 is not an address"),
        (
            |config| config.machines[0].loader = Loader::File("../config.json".to_owned()),
            "`../config.json` is not a name",
        ),
        (|config| arguments(config, "a\nshell"), "cannot pass the kernel argument `a\\nshell`"),
        (|config| arguments(config, "a || b"), "cannot pass the kernel argument `||`"),
        (|config| arguments(config, "a=\"b"), "not closed"),
        (|config| arguments(config, &"a".repeat(2000)), "longer than"),
    ];
    config_of(2).validate().unwrap();
    for (change, expected) in cases {
        let mut config = config_of(2);
        change(&mut config);
        let message = config.validate().unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}
