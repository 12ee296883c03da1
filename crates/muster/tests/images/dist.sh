#!/bin/bash
# Makes a signed release of $PROGRAM with the `xtask` of $CHECKOUT, checks it, and installs it into `deb` and `venv`.

export GNUPGHOME=$PWD/keys
mkdir -m 700 keys
trap 'gpgconf --kill all' EXIT
gpg --batch --passphrase '' --quick-generate-key 'Test key' ed25519

dist() { env -C "$CHECKOUT" cargo xtask dist --program "$PROGRAM" --out "$PWD/dist" "$@"; }
verify() (cd dist && gpg --verify SHA256SUMS.asc SHA256SUMS && sha256sum --check SHA256SUMS)

refused 'there is no key' dist --sign 'Another key'
PROGRAM=/bin/sh refused 'needs shared libraries' dist
refused 'is a program for x86_64' dist --target aarch64

(umask 077 && dist --sign 'Test key' >report)
# This soak has not ended yet.
expect 'warning: soak install' cat report
verify
echo >>dist/SHA256SUMS
refused 'BAD signature' verify
echo earlier >dist/.commit
refused 'not from commit' dist

dpkg-deb --extract dist/muster_*.deb deb
python3 -m venv venv
venv/bin/pip install --quiet --no-index dist/muster_cluster-*-manylinux*.whl
