#!/bin/sh
# Refuses clients whose certificate is from a CA above the named one. OpenSSL needs the whole chain, and trusts all of it.
# OpenVPN calls it for each certificate of a client's chain: check-issuer FILE_OF_CAS DEPTH SUBJECT
set -eu
[ "$2" = 1 ] || exit 0

# In the file, each key of the CA is followed by its issuers.
describe='openssl x509 -noout -subject_hash -issuer_hash -fingerprint -sha256'
awk -v describe="$describe" '{ print | describe } /^-----END/ { close(describe) }' "$1" | paste - - - |
  awk '$1 "" != issuer { print } { issuer = $2 "" }' | grep -qi "=${tls_digest_sha256_1:?}$"
