#!/bin/sh
# Frees the space of deleted images. Meanwhile the registry refuses pushes, whose layers would be deleted, too.
set -eu
# The unit removes this file afterwards, and restarts the registry.
echo "REGISTRY_STORAGE_MAINTENANCE_READONLY='{\"enabled\":true}'" > /run/registry-cleanup.env
systemctl try-restart docker-registry
# Without `--delete-untagged`, which breaks images for several platforms.
runuser -u docker-registry -- docker-registry garbage-collect /etc/docker/registry/config.yml
