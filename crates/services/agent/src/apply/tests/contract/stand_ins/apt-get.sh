#!/bin/sh
# Installs one package by writing dpkg's list, and notes other commands beside the node's root.
cd "${0%/*}/.." || exit
while [ "${1#-}" != "$1" ]; do shift; done
if [ "$1" != install ]; then mkdir -p "../apt/$1"; exit; fi

for package; do :; done
case $package in *=*) new=${package#*=} ;; *) new=1 ;; esac
old=$(sed -n 's/^Version: //p' var/lib/dpkg/status 2>/dev/null)
[ "${old:-0}" -le "$new" ] || [ "$2" = --allow-downgrades ] || exit 100
printf '%s\n' "Package: ${package%=*}" 'Status: install ok installed' "Version: $new" >var/lib/dpkg/status
