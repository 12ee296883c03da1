//! Imports the records of interrupted builds of images for EC2, which versions before 0.3 have left in the cache.
//!
//! Without its record, the machine of such a build would never be removed.

use std::io;
use std::path::Path;

use muster_app::error::Failure;
use muster_store::Documents;

use crate::context::Context;

const PROVIDER: &str = "ec2";
const RECORD: &str = "cloud.json";

pub(super) fn import(context: &Context) -> Result<(), Failure> {
    import_folder(&context.paths.cache.join(PROVIDER), &context.documents().at("image-builds").at(PROVIDER))
}

fn import_folder(folder: &Path, builds: &Documents) -> Result<(), Failure> {
    let entries = match fs_err::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let record = entry.path().join(RECORD);
        if record.exists() {
            builds.at(&entry.file_name().to_string_lossy()).get_or_put(RECORD, &fs_err::read(record)?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_imported_unless_the_state_has_one() {
        let (cache, builds) = (tempfile::tempdir().unwrap(), Documents::in_memory());
        import_folder(&cache.path().join("missing"), &builds).unwrap();

        for scope in ["build-1", "build-2"] {
            fs_err::create_dir(cache.path().join(scope)).unwrap();
            fs_err::write(cache.path().join(scope).join(RECORD), "of the cache").unwrap();
        }
        fs_err::write(cache.path().join("build-1.lock"), "").unwrap();
        builds.at("build-2").put(RECORD, "of the state").unwrap();
        import_folder(cache.path(), &builds).unwrap();

        let text = |scope| builds.at(scope).text(RECORD).unwrap().unwrap();
        assert_eq!([text("build-1"), text("build-2")], ["of the cache", "of the state"]);
    }
}
