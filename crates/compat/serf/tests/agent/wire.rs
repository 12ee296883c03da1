//! Checks that every message of the real agent is decoded, and encoded to the same bytes.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_gossip::wire::keyring::{Key, Keyring};
use serde_json::json;

use crate::peer::{Ours, PATIENCE, Peer, Real, free_address, require_serf};
use crate::proxy::Proxy;

/// Uses the same checks as the codec's own tests with recorded messages.
#[path = "../../../../core/gossip/tests/common/exact.rs"]
mod exact;

/// If set at build time, all received messages are written to this folder: the codec's fixtures were created in this way.
const RECORD: Option<&str> = option_env!("MUSTER_GOSSIP_RECORD");

/// One agent of each kind, with a proxy for each that records all traffic. A further real agent is killed.
async fn a_day_on_record(bits: usize) {
    let key = vec![7; bits / 8];
    let keyring = (bits > 0).then(|| Keyring::new([Key::new(&key).expect("it has a good size")]).expect("it is one"));
    let config = |proxy: Option<&Proxy>| {
        // Not the profile `local`, with which Serf waits only 1 s for the answer to a join.
        let mut config = json!({"event_handlers": ["query:uptime=echo 5 days"]});
        if let Some(proxy) = proxy {
            config["advertise"] = json!(proxy.address.to_string());
        }
        if bits > 0 {
            config["encrypt_key"] = json!(STANDARD.encode(&key));
        }
        config
    };
    let addresses = [free_address(), free_address()];
    let to_ours = Proxy::start(addresses[0], Proxy::gate()).await;
    let to_real = Proxy::start(addresses[1], Proxy::gate()).await;
    let ours = Peer::start_at(Ours, "ours", addresses[0], config(Some(&to_ours))).await;
    let mut real = Peer::start_at(Real, "real", addresses[1], config(Some(&to_real))).await;
    assert_eq!([ours.address, real.address], addresses, "the proxies lead to them");
    let victim = Peer::start(Real, "victim", config(None)).await;
    for joins in [&real, &victim] {
        joins.serf("join", &[&to_ours.address.to_string()]).await;
    }
    ours.serf("join", &[&to_real.address.to_string()]).await;
    ours.sees("victim", "alive").await;
    real.serf("tags", &["-set", "role=web"]).await;
    ours.until("members", &["-tag", "role=web"], |text| text.contains("real")).await;
    real.serf("event", &["-coalesce=false", "deploy", "v1"]).await;
    let query = ["-timeout", "2s", "-relay-factor", "1", "uptime"];
    real.serf("query", &query).await;
    ours.serf("query", &query).await;
    victim.kill().await;
    ours.sees("victim", "failed").await;
    real.serf("leave", &[]).await;
    real.ends().await;
    ours.sees("real", "left").await;

    // The recording of a connection is complete once both ends have closed it.
    let taped = tokio::time::timeout(PATIENCE, async {
        loop {
            let (by_real, of_real) = (to_ours.tape.so_far(), to_real.tape.so_far());
            if !by_real.requests.is_empty() && !of_real.answers.is_empty() {
                return (by_real.packets, [by_real.requests, of_real.answers].concat());
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    });
    let (packets, streams) = taped.await.expect("both have connected");
    assert!(packets.len() > 20, "only {} packets came", packets.len());
    for bytes in &packets {
        exact::check_packet(bytes, keyring.as_ref());
    }
    // A connection that was closed without an answer is empty.
    for bytes in streams.iter().filter(|bytes| !bytes.is_empty()) {
        exact::check_stream(bytes, keyring.as_ref());
    }
    if let Some(folder) = RECORD {
        let keys = keyring.iter().flat_map(Keyring::keys).map(|key| ("key", key.expose().to_vec()));
        let packets = packets.into_iter().map(|bytes| ("packet", bytes));
        let lines = keys.chain(packets).chain(streams.into_iter().map(|bytes| ("stream", bytes)));
        let lines: Vec<String> = lines.map(|(kind, bytes)| format!("{kind} {}\n", hex(&bytes))).collect();
        fs_err::write(format!("{folder}/day-{bits}.txt"), lines.concat()).expect("the file can be written");
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a text takes what is written");
        text
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_of_real_agents_are_encoded_identically() {
    require_serf();
    let [plain, a, b, c] = [0, 128, 192, 256].map(a_day_on_record);
    tokio::join!(plain, a, b, c);
}
