#!/bin/bash
# The provider answers, but no agent does.
# shellcheck disable=SC2154 # The functions set `address`.

printf 'cluster: demo\ngroups: { web: }\n' >cluster.yaml
muster up
serve --dry-run
eventually '^ok' curl -sk "https://$address/health"
on web-1 'setsid sh -c "sleep 1; ip link set eth0 down" </dev/null &>/dev/null &'
eventually '^warning' curl -sk "https://$address/health"
halt
muster down --yes
