#!/bin/sh
# Runs the checks in lib/ that this node has among its files. A revert may lead to a version without them.
lib=$MUSTER_NEW/files/usr/local/lib/slurm
[ -e "$lib/read.sh" ] || lib=$MUSTER_OLD/files/usr/local/lib/slurm
for check in "$lib"/check-*.sh; do sh -eu "$check"; done
