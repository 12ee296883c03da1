#!/bin/bash
# Keeps a warning for `muster status` while a route has no node that answers, and another while nodes are drained.
set -fu
warning=/run/muster/warnings/proxy-routes

# answers HOST CHECK URL
answers() {
    if [ "$2" = - ]; then
        local address=${3#*://}
        address=${address//[][]/}
        timeout 2 bash -c ": </dev/tcp/${address%:*}/${address##*:}" 2>/dev/null
    else
        curl --silent --globoff --insecure --noproxy '*' --max-time 5 --header "Host: $1" \
            --output /dev/null --write-out '%{http_code}' "$3$2" | grep -q '^2'
    fi
}

dead_routes() {
    while read -r route check urls; do
        for url in $urls; do
            if answers "${route%%/*}" "$check" "$url"; then continue 2; fi
        done
        echo "${route%/}"
    done </etc/caddy/routes
}

mkdir -p "${warning%/*}"
while true; do
    dead=$(dead_routes | xargs)
    if [ -n "$dead" ]; then
        printf '%s\n' "these routes have no node that answers and passes their check: $dead" \
            "start the application, or correct \`port\` or \`check\` of the route"
    fi >$warning
    drained=$(sed 's/^DRAINED_//; s/=.*//; y/_/-/' /run/proxy-drained 2>/dev/null | xargs)
    if [ -n "$drained" ]; then
        printf '%s\n' "the proxy sends no requests to $drained" "\`muster node resume\` puts a drained node back"
    fi >"${warning%/*}/proxy-drained"
    sleep 10
done
