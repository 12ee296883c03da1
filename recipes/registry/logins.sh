#!/bin/sh
# Writes the logins of the registry: that of the account $1, and one for each client.
# The registry reads the file again when it has changed, so running pushes go on.
set -eu
cd /etc/docker/registry
install -m 640 -g docker-registry /dev/null htpasswd.new
{
  htpasswd -inB "$1" < password
  while read -r login _ password; do
    case $login in
      node.*) printf '%s\n' "$password" | htpasswd -inB "$login" ;;
    esac
  done < clients
} > htpasswd.new
mv htpasswd.new htpasswd
