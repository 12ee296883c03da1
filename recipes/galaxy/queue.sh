#!/bin/sh
# Runs `muster` for the queue of Galaxy: galaxy-queue task ls
cd /
exec setpriv --reuid galaxy --regid galaxy --init-groups --reset-env \
  env XDG_RUNTIME_DIR=/run/galaxy-queue /run/muster/bin/muster "$@"
