//! The plug-in `simulated`, whose machines are agents in this process, each with a folder and a loopback address.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use muster_agent::{Agent, AgentConfig};
use muster_testkit::{HttpMock, Sandbox};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

struct Machines {
    runtime: Runtime,
    folder: tempfile::TempDir,
    listed: Vec<Value>,
}

/// Writes the plug-in to `bin` in the sandbox. The machines end with the server; the folder has the root of each.
pub(super) fn start(sandbox: &Sandbox) -> Result<(HttpMock, PathBuf)> {
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let folder = tempfile::tempdir_in("/dev/shm")?;
    let roots = folder.path().to_owned();
    let machines = RefCell::new(Machines { runtime: Runtime::new()?, folder, listed: Vec::new() });
    let server = HttpMock::start("127.0.0.1:0", move |request| {
        let answer = machines.borrow_mut().answer(&request.path, &request.body);
        let answer = answer.unwrap_or_else(|error| json!({ "error": { "message": format!("{error:#}") } }));
        (200, answer.to_string().into_bytes())
    });
    let script = format!("#!/bin/sh\nexec curl -sS --noproxy '*' --data-binary @- {}/\"$1\"\n", server.url());
    muster_stdx::write_whole(&sandbox.write("bin/muster-provider-simulated", ""), script.as_bytes(), 0o700)?;
    Ok((server, roots))
}

impl Machines {
    fn answer(&mut self, operation: &str, request: &[u8]) -> Result<Value> {
        Ok(match operation {
            "/describe" => json!({ "protocol": 1, "operations": [], "visible_within_s": 0, "concurrency": 32 }),
            "/list" => json!({ "account": "simulated", "machines": self.listed }),
            "/create" => self.create(&serde_json::from_slice::<Value>(request)?["machine"])?,
            other => bail!("{other} is not simulated"),
        })
    }

    fn create(&mut self, machine: &Value) -> Result<Value> {
        let mut lines = machine["user_data"].as_str().unwrap_or_default().lines();
        let bootstrap =
            lines.find_map(|line| line.strip_prefix("bootstrap=")).context("there is no bootstrap document")?;
        let config = AgentConfig::new(serde_json::from_str(bootstrap.trim_matches('\''))?);
        let address = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 1).to_bits() + u32::try_from(self.listed.len())?);
        let root = self.folder.path().join(address.to_string());
        fs_err::create_dir_all(root.join("etc"))?;
        fs_err::write(root.join("etc/passwd"), "root:x:0:0::/root:/bin/sh\n")?;
        fs_err::write(root.join("etc/group"), "root:x:0:\n")?;

        let _runtime = self.runtime.enter();
        let agent = Agent::build(AgentConfig {
            listen: (address, config.listen.port()).into(),
            state_dir: root.join("var/lib/muster"),
            root,
            has_gossip: false,
            reports_memory_kills: false,
            ..config
        })?;
        self.runtime.spawn(agent.run(CancellationToken::new()));
        let (name, tags) = (&machine["name"], &machine["tags"]);
        self.listed.push(json!({ "id": address, "name": name, "tags": tags, "state": "running", "address": address }));
        Ok(json!({ "id": address }))
    }
}
