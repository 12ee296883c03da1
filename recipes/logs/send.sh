#!/bin/sh
# Reads the position of the last entry that the server has, and then prints the following entries of the journal.
set -eu
read -r position
touch "${accepted:?}"
rm -f "${warning:?}"
exec journalctl --quiet --merge --all --output=export --follow --no-tail ${position:+"--after-cursor=$position"}
