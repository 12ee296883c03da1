# Fills the current folder with two versions of an archive, some wheels, and a signed repository with the package `engine`.
set -e
sum() { sha256sum <"$1" | cut -c 1-64; }

for version in 1 2; do
    mkdir -p app-$version/bin
    printf '#!/bin/sh\necho %s\n' $version >app-$version/bin/app
    chmod +x app-$version/bin/app
    touch app-$version/plugin-$version app-$version/notes-$version
    tar czf app-$version.tgz app-$version
    sum app-$version.tgz >app-$version.sha256
done

# NAME VERSION [REQUIREMENT]
wheel() {
    info=$1-$2.dist-info
    mkdir "$info"
    echo "print($2)" >"$1.py"
    printf 'Metadata-Version: 2.1\nName: %s\nVersion: %s\n%s\n' "$1" "$2" "${3:+Requires-Dist: $3}" >"$info/METADATA"
    printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n' >"$info/WHEEL"
    : >"$info/RECORD"
    python3 -m zipfile -c "$1-$2-py3-none-any.whl" "$1.py" "$info"
}
wheel tool 1 helper
wheel tool 2 library
wheel helper 1
wheel library 1

mkdir plain-1
echo 'print("plain")' >plain-1/plain.py
echo 'import setuptools; setuptools.setup(name="plain", version="1", py_modules=["plain"])' >plain-1/setup.py
tar czf plain-1.tar.gz plain-1

mkdir -p engine/DEBIAN
chmod 755 engine/DEBIAN
printf 'Package: engine\nVersion: 1\nArchitecture: all\nMaintainer: Tests <tests@example.org>\nDescription: a test\n' >Packages
echo 'Conflicts: nftables' >>Packages
cp Packages engine/DEBIAN/control
dpkg-deb -Znone --build engine engine.deb
printf 'Filename: engine.deb\nSize: %s\nSHA256: %s\n' "$(wc -c <engine.deb)" "$(sum engine.deb)" >>Packages

GNUPGHOME=$(mktemp -d)
export GNUPGHOME
trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
gpg --quiet --batch --passphrase '' --quick-generate-key tests@example.org ed25519
gpg --armor --export >key.asc
printf 'Date: Wed, 01 Jan 2020 00:00:00 UTC\nSHA256:\n %s %s Packages\n' "$(sum Packages)" "$(wc -c <Packages)" | gpg --clearsign >InRelease
chmod -R a+rX ..
