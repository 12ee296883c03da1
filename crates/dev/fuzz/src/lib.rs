//! Passes an input to one of our parsers and checks its properties.

#[expect(clippy::unwrap_used, reason = "a panic tells the fuzzer that the input has failed")]
mod archives;

// The code for Occopus' scalars is private to its crate, so its files are compiled into this one, with their tests by `proptest`.
#[path = "../../../core/occopus/src/dump.rs"]
mod dump;
#[path = "../../../core/occopus/src/properties.rs"]
mod properties;
#[path = "../../../core/occopus/src/scalar.rs"]
mod scalar;

// The same for the parsers of the boot service, whose crate would bring in a runtime and TLS.
#[expect(dead_code, unreachable_pub, reason = "only the parser is used")]
#[path = "../../../clients/netboot/src/dhcp/packet.rs"]
mod dhcp;
#[expect(dead_code, unreachable_pub, reason = "only the parser is used")]
#[path = "../../../clients/netboot/src/tftp/packet.rs"]
mod tftp;

// The properties checked by the tests of `muster_cloudinit`, `muster_gossip`, `muster_netboot`, `muster_types` and `muster_doc`.
#[path = "../../../core/cloudinit/tests/common/read.rs"]
mod cloud_config;
#[path = "../../../core/gossip/tests/common/bytes.rs"]
mod gossip;
#[path = "../../../core/cloudinit/tests/common/lines.rs"]
mod lines;
#[path = "../../../base/types/tests/common/text.rs"]
mod names;
#[path = "../../../clients/netboot/tests/common/packets.rs"]
mod netboot;
#[path = "../../../base/doc/tests/common/render.rs"]
mod template;
#[path = "../../../base/doc/tests/common/text.rs"]
mod yaml;

use std::sync::LazyLock;

use rand::SeedableRng as _;
use rand::rngs::StdRng;

/// Checks the properties of an input; panics if one does not hold.
type Check = fn(&[u8]);

/// Adapts a check of strings to bytes: input that is not UTF-8 is ignored.
macro_rules! text {
    ($check:expr) => {
        |bytes| {
            if let Ok(text) = std::str::from_utf8(bytes) {
                $check(text);
            }
        }
    };
}

/// `cargo xtask soak fuzz` uses the same names.
const TARGETS: [(&str, Check); 12] = [
    ("yaml", text!(yaml::check_yaml)),
    ("node-sets", text!(node_set)),
    ("templates", |bytes| {
        // Each byte expands to up to 30.
        template::check_layout(&bytes[..bytes.len().min(200)]);
        text!(template::check_template)(bytes);
    }),
    ("cloud-config", text!(cloud_config::check_text)),
    ("serf", |bytes| {
        gossip::check_packet(bytes);
        gossip::check_stream(bytes, &mut StdRng::seed_from_u64(0));
    }),
    ("occopus", text!(occopus_scalar)),
    ("sizes", text!(names::check_size)),
    ("durations", text!(yaml::check_duration)),
    ("dhcp", netboot::check_dhcp),
    ("tftp", netboot::check_tftp),
    ("lines", line_rules),
    ("archives", archives::check),
];

fn line_rules(text: &[u8]) {
    static RULES: LazyLock<Vec<muster_cloudinit::LineRule>> =
        LazyLock::new(|| lines::CASES.iter().map(|(rule, _, _)| lines::rule(rule)).collect());
    for rule in RULES.iter() {
        lines::check_rule(rule, text);
    }
}

fn node_set(text: &str) {
    // Expanding a million names takes a second, in which a thousand small sets can be tested.
    if text.split(|character: char| !character.is_ascii_digit()).all(|number| number.len() < 5) {
        names::check_node_set(text);
    }
}

fn occopus_scalar(text: &str) {
    properties::check_plain(text);
    properties::check_rendered(text, dump::ScalarPosition { indent: 2, followed: text.len().is_multiple_of(2) });
}

static CHOSEN: LazyLock<Check> = LazyLock::new(|| {
    let name = std::env::var("MUSTER_FUZZ_TARGET").expect("MUSTER_FUZZ_TARGET names a target");
    TARGETS.iter().find(|(known, _)| *known == name).expect("MUSTER_FUZZ_TARGET is a target's name").1
});

/// Checks the input with the target named by `MUSTER_FUZZ_TARGET`.
pub fn check(input: &[u8]) {
    CHOSEN(input);
}
