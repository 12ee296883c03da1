#!/bin/sh
# Names the routes that lose their login, or admit further existing logins, also because a shorter route takes over.
[ "$MUSTER_REASON" = change ] && [ -s "$MUSTER_OLD/files/etc/caddy/Caddyfile" ] || exit 0

# routes SIDE: lines of a route and its logins or `-`. Longer paths come first.
routes() {
    awk '/^https:/ { host = substr($1, 9) }
        $1 ~ /^@route/ { path = $3 }
        $1 == "import" { sub(/.*\//, "", $2); logins = logins "," $2 }
        $1 == "reverse_proxy" { print tolower(host path) "/", (logins ? substr(logins, 2) : "-"); path = logins = "" }
    ' "$1/files/etc/caddy/Caddyfile"
}

# logins_of SIDE ROUTE
logins_of() { routes "$1" | awk -v route="$2" 'index(route, $1) == 1 { print $2; exit }' | tr , '\n'; }

{ routes "$MUSTER_OLD"; routes "$MUSTER_NEW"; } | cut -d ' ' -f 1 | sort -u | while read -r route; do
    before=$(logins_of "$MUSTER_OLD" "$route")
    case $before in '' | -) continue ;; esac
    for login in $(logins_of "$MUSTER_NEW" "$route" | grep -vxF "$before"); do
        if [ "$login" = - ]; then
            echo "opens_access: everybody can use $route without a login"
        elif [ -e "/etc/caddy/logins/$login" ]; then
            echo "opens_access: $login gains access to $route"
        fi
    done
done
