//! Claims the machine on which this process runs, and installs the agent there, as `up` does over `ssh`.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use muster_api::Bootstrap;
use muster_provider::{ProviderError, Tags, require_static};
use muster_ssh::install;
use muster_types::shell::quote;
use muster_types::{ClientToken, Timestamp};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::claim::{Claim, FUNCTIONS, Found, parse};
use crate::host::{Refusal, require_own, taking};

const OPERATION: &str = "join the cluster";

/// This machine as the host of a node. All calls block, and need root's rights.
pub struct ThisHost {
    claim: Claim,
    bootstrap: String,
}

impl ThisHost {
    /// Fails if the machine belongs to another cluster or node. Changes nothing.
    pub fn for_node(bootstrap: &Bootstrap) -> Result<Self, ProviderError> {
        // The same for each invitation of the node, so that the host can join again.
        let digest = Sha256::digest(format!("{}\n{}", bootstrap.ca, bootstrap.node));
        let mut claim = Claim {
            owner: "the author of an invitation".to_owned(),
            cluster: bootstrap.cluster.to_string(),
            node: bootstrap.node.clone(),
            token: ClientToken::new(hex::encode(&digest[..16])),
            tags: Tags::new(),
            since: Timestamp::now(),
            id: None,
            previous: Vec::new(),
            controller: None,
        };
        let found = inspect(":")?;
        // The cluster may have another CA by now, after a rotation or a takeover.
        if let Some(old) = &found.claim
            && (&old.owner, &old.cluster, &old.node) == (&claim.owner, &claim.cluster, &claim.node)
        {
            claim.token = old.token.clone();
        }
        if found.claim.is_some() || found.is_installed {
            require_own(found, &claim).map_err(|refusal| refused(&refusal))?;
        }
        Ok(Self { claim, bootstrap: json!(bootstrap).to_string() })
    }

    pub fn stop_agent(&self) -> Result<(), ProviderError> {
        inspect("ensure_init; if agent_runs; then stop_agent; fi").map(drop)
    }

    /// Starts the agent if it is installed.
    pub fn start_agent(&self) -> Result<(), ProviderError> {
        inspect("if [ \"$(look)\" = stands ]; then ensure_init; start_agent; fi").map(drop)
    }

    /// Claims the machine, and starts a copy of `program` as its agent. Can be repeated.
    pub fn install(&self, program: &Path) -> Result<(), ProviderError> {
        require_static(program, "this machine as its agent")?;
        let found = inspect(&taking(&self.claim, None, &self.bootstrap))?;
        require_own(found, &self.claim).map_err(|refusal| refused(&refusal))?;
        let copy = format!(
            "umask 022; mkdir -p \"${{program%/*}}\" && cp {} \"$program.new\" && chmod 755 \"$program.new\" && \
             mv -f \"$program.new\" \"$program\" || exit 1",
            quote(&program.to_string_lossy())
        );
        inspect(&copy)?;
        run(&install::script(true, "")).map(drop)
    }
}

fn refused(refusal: &Refusal) -> ProviderError {
    let (message, hint) = refusal.words("this machine");
    ProviderError::permanent(OPERATION, message).hint(hint)
}

/// Runs a script, and reads the claim afterwards.
fn inspect(script: &str) -> Result<Found, ProviderError> {
    let text = run(&format!("{}{FUNCTIONS}{script}\nlook", install::FUNCTIONS))?;
    let unreadable = "cannot parse its claim (/var/lib/muster-host/claim.json)";
    parse(&text).ok_or_else(|| refused(&Refusal::Unreadable(unreadable.to_owned())))
}

fn run(script: &str) -> Result<String, ProviderError> {
    let output = || -> io::Result<_> {
        let mut shell = Command::new("sh");
        shell.current_dir("/").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut shell = shell.spawn()?;
        // In braces, so that the shell has read all of it before a command can read its input.
        let input = format!("{{\n{script}\n}} </dev/null\n");
        shell.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input.as_bytes()))?;
        shell.wait_with_output()
    };
    let output = output().map_err(|error| ProviderError::permanent(OPERATION, "cannot run `sh`").source(error))?;
    if !output.status.success() {
        return Err(ProviderError::permanent(OPERATION, String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
