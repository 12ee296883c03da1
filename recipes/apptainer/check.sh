#!/bin/sh
# Refuses a host whose system has no package, if the file names no other source. The file does not say what its hosts run.
[ -d "$MUSTER_NEW/vars" ] || exit 0
cd "$MUSTER_NEW/vars" || exit

if command -v apt-get >/dev/null && ! grep -qs . package folder && ! grep -qs sha256 package_file; then
  echo "refuse: this system has no package of Apptainer; set apptainer/package_file, apptainer/folder, or apptainer/package with a repository"
fi
