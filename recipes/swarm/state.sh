#!/bin/sh
# Prints this node's state in the swarm: inactive, pending, active or error.
exec docker info --format '{{.Swarm.LocalNodeState}}'
