#!/bin/sh
# Submits an application to this cluster.
set -a
. /etc/spark/environment
exec /opt/spark/bin/spark-submit "$@"
