//! Plays the first stage of a machine, for tests that need many boots.

use muster_testkit::pxe::{Link, Machine};
use serde_json::json;

#[derive(Clone, Copy)]
pub(crate) struct FirstStage<'a>(pub(crate) &'a Link, pub(crate) u8);

pub(crate) fn entry(number: u8) -> String {
    format!("{{ mac: '52:54:00:93:01:0{number}', address: 10.93.1.{number} }}")
}

impl FirstStage<'_> {
    /// `None` unless the service answers with a success.
    pub(crate) fn ask(self, method: &str, path: &str, content: &str) -> Option<String> {
        self.ask_as(self.1, method, path, content)
    }

    /// With the MAC address of the machine `card`.
    pub(crate) fn ask_as(self, card: u8, method: &str, path: &str, content: &str) -> Option<String> {
        let (_inside, mut body) = (self.0.machines.enter(), Vec::new());
        let url = format!("http://10.93.0.1:7382/machines/52:54:00:93:01:0{card}/{path}");
        let status = Machine(self.1).http(method, &url, content.as_bytes(), &mut body).ok()?;
        (status == 200).then(|| String::from_utf8(body).unwrap())
    }

    pub(crate) fn document(self, name: &str) -> Option<String> {
        self.ask("GET", &format!("documents/{name}"), "")
    }

    pub(crate) fn report(self, stage: &str) -> Option<String> {
        let disk = json!({
            "device": "/dev/sda", "serial": "S1", "wwn": "", "model": "", "bytes": 1_u64 << 40, "is_removable": false,
            "content": "", "mark": "",
        });
        let hardware = json!({
            "product": "", "serial": "", "processor": "", "cpus": 1, "memory_bytes": 0, "disks": [disk], "cards": [],
        });
        let facts = json!({ "key": "09".repeat(32), "hardware": hardware, "root": "" });
        self.ask("POST", "report", &json!({ "boot_id": "1", "stage": stage, "facts": facts }).to_string())
    }

    pub(crate) fn order(self) -> Option<String> {
        self.report("waiting_for_order").and_then(|_| self.document("order"))
    }
}
