//! Opens a local port for the web interface of a controller, and starts a browser.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;

use muster_api::Health;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_server::{Gateway, Listening};
use muster_stdx::{chain, percent_encode};
use muster_transport::ControllerClient;

use crate::contexts::{Contexts, LOCAL};

/// An open port, and the gateway that is to serve it.
pub struct WebAccess {
    /// The link that signs in one browser.
    pub url: String,
    pub address: SocketAddr,
    /// The controller's answer, with the caller and the role that the browser gets.
    pub health: Health,
    pub gateway: Gateway,
    pub listening: Listening,
}

impl WebAccess {
    /// `view`: the address of the first view, up to the `?` or `&` before a further parameter. `controller`: the context given
    /// on the command line. `socket`: where the pages are served instead, if no controller runs.
    pub async fn open(
        view: &str,
        port: Option<u16>,
        (controller, socket): (Option<&str>, Option<&Path>),
        context: &Context,
    ) -> Result<Self, Failure> {
        let contexts = Contexts::read()?;
        let client = match socket {
            Some(socket) => ControllerClient::local(socket.to_owned()),
            None => contexts.client(controller, &context.paths)?,
        };
        let health = client.get::<Health>("the health", "/api/v1/health").await;
        let health = health.map_err(|error| Failure::new(chain(&error), error.hint(), ExitStatus::UNREACHABLE))?;

        let bound = Listening::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port.unwrap_or(0)))).await;
        let (listening, address) = bound
            .map_err(|error| Failure::new(chain(&error), "choose another `--port`, or omit it", ExitStatus::FAILED))?;
        let (gateway, code) = Gateway::new(client)?;

        // The page adds the context to the commands that it shows: another controller may have a cluster of the same name.
        let name = controller.or(contexts.current.as_deref()).unwrap_or(LOCAL);
        let named =
            if contexts.known.is_empty() { String::new() } else { format!("context={}&", percent_encode(name)) };
        // Browsers send nothing after `#` to servers.
        let url = format!("http://{address}/#/{view}{named}code={}", code.expose());
        Ok(Self { url, address, health, gateway, listening })
    }
}

/// Tries the commands in `BROWSER`, which are separated by colons and may have `%s` for the link. Returns whether one worked.
pub async fn start_browser(url: &str) -> bool {
    let chosen = std::env::var("BROWSER").unwrap_or_default();
    // Without a desktop, xdg-open would start a text browser.
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    for line in chosen.split(':').chain(has_desktop.then_some("xdg-open")) {
        let mut words = line.split_whitespace().map(|word| word.replace("%s", url));
        let Some(program) = words.next() else { continue };
        let mut command = tokio::process::Command::new(program);
        command.args(words).args((!line.contains("%s")).then_some(url));
        // In a process group of its own, so that Ctrl-C does not close the browser.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if command.status().await.is_ok_and(|status| status.success()) {
            return true;
        }
    }
    false
}
