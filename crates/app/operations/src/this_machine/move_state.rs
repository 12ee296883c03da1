//! Moves the state from this machine to a database server, or back.

use std::path::Path;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::state::relocation::{self, Moved};
use muster_cluster::state::rollback;
use muster_cluster::store::backend::{Configured, SQLITE};
use muster_sql::Settings;
use muster_store::StoreError;
use muster_types::Redacted;

/// `target` is `sqlite`, or the URL of a server, which needs `key_file`.
pub async fn move_state(target: &str, key_file: Option<&Path>, context: &Context) -> Result<Moved, Failure> {
    let moved = if target.eq_ignore_ascii_case(SQLITE) {
        relocation::to_files(context)?
    } else {
        relocation::to_server(configured(target, key_file)?, context)?
    };
    // Records the history of the database, by which a later restore of it is noticed.
    rollback::check(&*context.store()?, context).await?;
    Ok(moved)
}

fn configured(url: &str, key_file: Option<&Path>) -> Result<Configured, Failure> {
    if Settings::from_environment(url).map_err(StoreError::from)?.has_password_in_url {
        return Err(Failure::usage("the URL contains a password, which process lists show", "put it into ~/.pgpass"));
    }
    let hint = "create one with `(umask 077; openssl rand -hex 32 > FILE)`, and add `--key-file FILE`";
    let key_file = key_file.ok_or_else(|| Failure::usage("a state in PostgreSQL needs a key", hint))?;
    Ok(Configured { url: Redacted::new(url.to_owned()), key_file: std::path::absolute(key_file)? })
}
