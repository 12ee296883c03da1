//! The storage systems, one file each.

mod buffers;
mod files;
#[cfg(feature = "opendal")]
mod opendal;
mod rest;
mod s3;
mod sftp;
mod spool;
mod swift;
mod web;

use std::sync::Arc;

pub(crate) use files::read_range;
pub use sftp::{PASSWORD_VARIABLE, serve_files};
pub(crate) use spool::Spool;
pub(crate) use web::read_only;

use crate::location::Server;
use crate::system::System;
use crate::{Access, Connector, Entry, ErrorKind, Location, Result, StorageError};

pub(crate) fn open(location: &Location, access: &Access, connector: &Connector) -> Result<Arc<dyn System>> {
    Ok(match &location.server {
        Server::Here if access.login.is_some() => {
            return Err(StorageError::new(ErrorKind::Denied, "guests cannot use the files of this machine"));
        }
        Server::Here => Arc::new(files::Files),
        Server::S3 { endpoint, profile } => Arc::new(s3::S3::new(endpoint.as_deref(), profile.as_deref(), access)?),
        Server::Swift { cloud } => Arc::new(swift::Swift::new(cloud.clone(), access, connector.keystone)),
        Server::Sftp { host, route } => Arc::new(sftp::Sftp::new((host, *route), &location.path, access, connector)?),
        Server::Web { .. } => Arc::new(web::Web::new(location, access, connector)?),
        #[cfg(feature = "opendal")]
        Server::Optional { service, .. } if access.login.is_none() => {
            Arc::new(opendal::OpenDal::new(service, &location.path, access, &connector.folder)?)
        }
        Server::Optional { .. } => return Err(StorageError::new(ErrorKind::Denied, "guests cannot use this system")),
    })
}

/// A whole listing in memory.
pub(crate) async fn entries(system: &dyn System, folder: &str, is_recursive: bool) -> Result<Vec<Entry>> {
    let entries = parking_lot::Mutex::new(Vec::new());
    let sink = |entry| {
        entries.lock().push(entry);
        Ok(())
    };
    system.list(folder, is_recursive, &sink).await?;
    Ok(entries.into_inner())
}
