//! Gives the tables to a role that all administrators share, and explains why a role cannot use them.

use super::Client;
use crate::Error;

/// The owner of the tables; before they exist, that of the schema or of the database. Since version 16, a membership may lack
/// the right to act as the role.
const ACT_AS_OWNER: &str = "SELECT set_config('role', CAST(pg_get_userbyid(id) AS text), true)
    FROM (SELECT coalesce(
        (SELECT relowner FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
         WHERE nspname = 'muster' AND relname = 'named_lease'),
        (SELECT nspowner FROM pg_namespace WHERE nspname = 'muster'),
        (SELECT datdba FROM pg_database WHERE datname = current_database())) AS id) AS found
    WHERE pg_has_role(id, 'USAGE') AND pg_has_role(id,
        CASE WHEN CAST(current_setting('server_version_num') AS integer) >= 160000 THEN 'SET' ELSE 'MEMBER' END)";

/// Unlike `to_regclass`, a query of the catalog sees what another process has created while this one waited for the lock.
const STATE: &str = "SELECT has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(pg_class.oid, 'SELECT'),
        quote_ident(current_user), quote_ident(pg_get_userbyid(relowner)),
        (SELECT quote_ident(pg_get_userbyid(datdba)) FROM pg_database WHERE datname = current_database())
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace WHERE nspname = 'muster' AND relname = 'named_lease'";

/// Until the transaction ends, the owner gets what it creates, provided that the role of the session is a member of the owner.
pub(super) fn act_as_owner(client: &Client) -> Result<(), Error> {
    client.script(ACT_AS_OWNER)
}

/// Fails if there is a state that the role may not read.
pub(super) fn has_state(client: &Client, location: &str) -> Result<bool, Error> {
    let Some(row) = client.run(STATE, &[], false)?.rows.pop() else { return Ok(false) };
    if row.get::<bool>(0)? {
        return Ok(true);
    }

    let (role, owner, database_owner) = (row.text(1)?, row.text(2)?, row.text(3)?);
    let message = format!("the role {role} may not use the state in {location}, which belongs to the role {owner}");
    let hint = if owner == database_owner {
        format!("let an administrator of the database run `GRANT {owner} TO {role}`")
    } else {
        format!(
            "to share it with the members of {database_owner}, let {owner} run `REASSIGN OWNED BY {owner} TO {database_owner}` in this database"
        )
    };
    Err(Error::unusable(message, hint))
}
