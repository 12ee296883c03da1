//! The work of `muster ca`: named CAs, their certificates, and the files for other programs.

pub mod changed;
pub mod changes;
pub mod files;
pub mod import;
pub mod issue;
mod openvpn;
pub mod views;

use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_pki::named::{Authorities, CaError};
use muster_types::Redacted;
use muster_types::text;

pub fn authorities(context: &Context) -> Authorities {
    Authorities::new(&context.documents())
}

/// Reads a file that the caller has named. A remote caller can only name those that it has sent.
pub fn read(path: &Path, context: &Context) -> Result<Vec<u8>, Failure> {
    let bytes = read_bytes(path, context)?;
    muster_pki::check_encoding(path, &bytes)?;
    Ok(bytes)
}

fn read_bytes(path: &Path, context: &Context) -> Result<Vec<u8>, Failure> {
    let read = context.files()?.read(path);
    read.map_err(|reason| Failure::new(format!("cannot read {}: {reason}", path.display()), "", ExitStatus::BAD_FILE))
}

/// An error about the content of a file.
pub fn in_file(path: &Path, error: CaError) -> Failure {
    match error {
        CaError::Invalid { message, hint } => {
            Failure::new(format!("{}: {message}", path.display()), hint, ExitStatus::BAD_FILE)
        }
        error => error.into(),
    }
}

/// The first line of a file, which may be a pipe.
fn password(path: &Path) -> Result<Redacted<String>, Failure> {
    let bytes = muster_stdx::read_at_most(fs_err::File::open(path)?, 4096)?;
    let too_long = || Failure::usage(format!("{} contains no password", path.display()), "it may have 4,096 bytes");
    let text = text::decode(&path.display(), &bytes.ok_or_else(too_long)?)?;
    Ok(Redacted::new(text.lines().next().unwrap_or_default().to_owned()))
}
