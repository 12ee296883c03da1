//! A boot service that ends with this command, for discovery and repairs. If that of a cluster has the ports, it is extended.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_http_api::Connection;
use muster_netboot::{BootClient, BootConfig, BootError, BootService, BootStatus, LOADERS, control_routes};
use muster_provider::{BuildProgress, ImageBuilder as _, ImageRequest, ProviderError};
use muster_stdx::{OnError, Supervisor};
use tokio::net::{UnixListener, UnixStream};

use super::link::Server;
use super::services;
use crate::images::Images;
use crate::messages::ServedFile;
use crate::record::Image;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct TemporaryService {
    socket: PathBuf,
    /// `None` if another one is extended.
    own: Option<(BootService, tempfile::TempDir)>,
    order: String,
    supervisor: Supervisor,
}

/// The socket and the status of each service that this user's clusters have on the interface.
pub(crate) async fn running_on(interface: &str, runtime_dir: &Path) -> Vec<(PathBuf, BootStatus)> {
    let (supervisor, mut found) = (Supervisor::new(), Vec::new());
    let entries = fs_err::read_dir(runtime_dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("boot-")) {
        let asking = async { connect(&entry.path(), &supervisor).await?.status().await };
        if let Ok(Ok(status)) = tokio::time::timeout(ANSWER_TIMEOUT, asking).await
            && status.serving.as_ref().is_some_and(|serving| serving.interface == interface)
        {
            found.push((entry.path(), status));
        }
    }
    found
}

pub(crate) fn address_of(status: &BootStatus) -> Option<Ipv4Addr> {
    status.serving.as_ref().map(|serving| *serving.server.ip())
}

async fn connect(socket: &Path, supervisor: &Supervisor) -> Result<BootClient, BootError> {
    let connection = Connection::over(UnixStream::connect(socket).await?, supervisor).await;
    Ok(BootClient::new(connection.map_err(io::Error::other)?))
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(crate) fn failed(error: BootError) -> ProviderError {
    services::failed(&Server::Own, &error)
}

impl TemporaryService {
    /// The configuration only tells the address; `apply` serves it.
    pub(crate) async fn start(config: &BootConfig, runtime_dir: &Path) -> Result<Self, BootError> {
        let interface = muster_netboot::interface(&config.interface)?;
        let (address, others) =
            (interface.address_in(config.subnet())?, running_on(&interface.name, runtime_dir).await);
        let (supervisor, order) = (Supervisor::new(), format!("{:016x}", rand::random::<u64>()));
        if let Some((socket, _)) = others.into_iter().find(|(_, status)| address_of(status) == Some(address)) {
            let (mut client, held) = (connect(&socket, &supervisor).await?, order.clone());
            supervisor.spawn("extension of a boot service", OnError::Log, async move {
                Err::<(), _>(client.hold(&held).await)
            });
            return Ok(Self { socket, own: None, order, supervisor });
        }
        let folder =
            tempfile::Builder::new().permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700)).tempdir()?;
        let (service, socket) = (BootService::start(folder.path()).await?, folder.path().join("control"));
        let serving = axum::serve(UnixListener::bind(&socket)?, control_routes(service.clone()));
        supervisor.spawn("temporary boot service", OnError::Log, serving.into_future());
        Ok(Self { socket, own: Some((service, folder)), order, supervisor })
    }

    pub(crate) async fn client(&self) -> Result<BootClient, BootError> {
        connect(&self.socket, &self.supervisor).await
    }

    pub(crate) async fn apply(&self, config: &BootConfig) -> Result<(), BootError> {
        match &self.own {
            Some((service, _)) => service.apply(config.clone()).await,
            None => self.client().await?.extend(&self.order, config).await,
        }
    }

    /// Builds the image if it is missing, and stores what its first stage needs.
    pub(crate) async fn load(
        &self,
        (images, request): (&Images, &ImageRequest),
        program: &Path,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<(Image, ServedFile), ProviderError> {
        images.build_image(request, progress).await?;
        let found = images.current(request)?.and_then(|image| Some((images.files(&image.id)?, image)));
        let (stored, image) = found.ok_or_else(|| ProviderError::permanent("boot", "the image has been removed"))?;
        let served = ServedFile::of("muster", program).map_err(|error| failed(error.into()))?;

        let mut client = self.client().await.map_err(failed)?;
        let loaders = LOADERS.into_iter().filter(|_| self.own.is_some()).map(|name| (name, name));
        let files: Vec<_> = loaders.chain([(&*image.kernel.name, "kernel"), (&*image.initrd.name, "initrd")]).collect();
        for (name, own) in files {
            let sha256 = stored.sha256.get(own).map_or("", String::as_str);
            client.put_file(name, sha256, &stored.folder.join(own)).await.map_err(failed)?;
        }
        client.put_file(&served.name, &served.sha256, program).await.map_err(failed)?;
        Ok((image, served))
    }

    /// Frees the ports before the process ends.
    pub(crate) async fn stop(self) {
        self.supervisor.shutdown(ANSWER_TIMEOUT).await;
        if let Some((service, _folder)) = self.own {
            service.stop().await;
        }
    }
}
