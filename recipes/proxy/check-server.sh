#!/bin/sh
# Names the routes that lose their login, or admit further existing logins, also because a shorter route takes over.
[ "$MUSTER_REASON" = change ] && [ -s "$MUSTER_OLD/files/etc/caddy/routes" ] || exit 0

# logins_of SIDE ROUTE
logins_of() { awk -v route="$2" 'index(route, $1) == 1 { print $2; exit }' "$1/files/etc/caddy/routes" | tr , '\n'; }

cut -d ' ' -f 1 "$MUSTER_OLD/files/etc/caddy/routes" "$MUSTER_NEW/files/etc/caddy/routes" | sort -u | while read -r route; do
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
