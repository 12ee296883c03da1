//! Imports CAs that OpenSSL has made.

use muster_testkit::scenarios;

scenarios! {
    "import.scenarios.md":
    an_intermediate_ca_sends_its_chain,
    a_ca_of_openssl_keeps_its_certificates_and_revocations,
    verify_agrees_with_openssl_on_algorithms_and_chains,
}
