//! Finds the X11 session of a node, connects to it with VNC, and starts a viewer.

use std::net::SocketAddr;
use std::process::Stdio;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::this_program::ThisProgram;
use muster_cluster::context::Context;
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Destination, Forwarder};

/// The hidden command that serves the session on the node.
const HELPER: &str = "desktop-session";

pub struct DesktopRequest<'a> {
    /// The node, with an optional prefix `CLUSTER:`.
    pub node: &'a str,
    /// `None` for the display on the node's screen.
    pub display: Option<u32>,
    pub is_view_only: bool,
}

/// A running X11 session.
pub struct Desktop {
    pub node: String,
    /// The name of the display, such as `:0`.
    pub display: String,
    /// Its address in the web interface, up to the `&` before a further parameter.
    pub web_view: String,
    /// Where the connections of a viewer go.
    pub destination: Destination,
}

impl DesktopRequest<'_> {
    /// The options that both `muster desktop` and the helper on the node take.
    pub fn options(&self) -> Vec<String> {
        let display = self.display.map(|display| format!("--display={display}"));
        display.into_iter().chain(self.is_view_only.then(|| "--view-only".to_owned())).collect()
    }

    /// Finds the session, through the controller if there is one.
    pub async fn find(&self, program: &ThisProgram) -> Result<Desktop, Failure> {
        let options = self.options();
        let mut check = vec!["desktop", self.node, "--check"];
        check.extend(options.iter().map(String::as_str));
        let found = program.output(&check).await?;
        let [cluster, node, display] = found.split_whitespace().collect::<Vec<_>>()[..] else {
            return Err(Failure::new("the node has not named its display", "run `muster up`", ExitStatus::FAILED));
        };

        let number = display.trim_start_matches(':');
        let keys = if self.is_view_only { "keys=off&" } else { "" };
        let connect = program.command_line(&["desktop", &format!("{cluster}:{node}"), "--stdio"]);
        Ok(Desktop {
            node: node.to_owned(),
            display: display.to_owned(),
            web_view: format!("clusters/{cluster}/nodes/{node}/desktop?display={number}&{keys}"),
            destination: Destination::Program([connect, options].concat()),
        })
    }

    /// Returns what `find` reads: cluster, node and display, separated by spaces.
    pub async fn describe(&self, context: &Context) -> Result<Vec<u8>, Failure> {
        let forwarder = Forwarder::new(self.node, context).await?;
        let words = [vec![HELPER.to_owned()], self.options(), vec!["--check".to_owned()]].concat();
        let mut found = format!("{} {} ", forwarder.cluster(), forwarder.node()).into_bytes();
        forwarder.to_helper(&words, tokio::io::empty(), &mut found).await?;
        Ok(found)
    }

    /// Passes one VNC connection on, until the node's side has ended.
    pub async fn connect(
        &self,
        input: impl AsyncRead + Unpin,
        output: impl AsyncWrite + Unpin,
        context: &Context,
    ) -> Result<(), Failure> {
        let forwarder = Forwarder::new(self.node, context).await?;
        let words = [vec![HELPER.to_owned()], self.options()].concat();
        forwarder.to_helper(&words, input, output).await
    }
}

/// Runs the user's VNC viewer until it ends. Returns `None` if none was started.
pub async fn run_viewer(address: SocketAddr, context: &Context) -> Option<ExitStatus> {
    let line = std::env::var("VNCVIEWER").unwrap_or_else(|_| "vncviewer".to_owned());
    let mut words = line.split_whitespace();
    let mut command = tokio::process::Command::new(words.next()?);
    // With one colon, viewers take the number for that of a display.
    command.args(words).arg(format!("{}::{}", address.ip(), address.port()));

    match command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).status().await {
        Ok(status) => Some(if status.success() { ExitStatus::DONE } else { ExitStatus::FAILED }),
        Err(error) => {
            let hint = "connect another viewer to this address, install tigervnc-viewer, or use `--browser`";
            context.reporter.problem(&format!("cannot start the VNC viewer: {error}"), hint);
            None
        }
    }
}
