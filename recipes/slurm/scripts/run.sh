#!/bin/sh
# Runs the script of the cluster file that has the same name. A node may lose it before Slurm stops asking for it,
# and Slurm drains a node whose prolog is missing.
script=/etc/slurm/${0##*/}
[ ! -e "$script" ] || exec "$script" "$@"
