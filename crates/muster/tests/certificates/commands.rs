//! `muster ca` without nodes, checked with OpenSSL and `ssh-keygen`.

use muster_testkit::{guide, scenarios};

use crate::Lab;

scenarios! {
    "commands.scenarios.md":
    openssl_accepts_what_is_issued_and_refuses_what_is_revoked,
    mistakes_change_nothing,
    requests_and_keys_of_ssh_are_signed,
    pkcs12_is_written_with_aes_or_for_apple,
    both_keys_are_trusted_during_a_rotation,
    a_backup_restores_a_ca_and_undoes_no_revocation,
    a_certificate_that_is_newer_than_the_backup_is_revoked_by_its_file,
    a_file_that_keeps_an_earlier_key_is_named,
    commands_at_the_same_time_lose_nothing,
    all_documents_follow_their_schemas,
}

#[test]
fn the_commands_of_the_guide_work() {
    muster_testkit::require_nodes();
    guide::run(&Lab::new().sandbox, include_str!("../../../../docs/guides/certificates.md"));
}
