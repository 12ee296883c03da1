# Prints `desktop USER` or `terminal USER` for each person who is logged in. A command over SSH without a terminal is no such session.
if ids=$(loginctl list-sessions --no-legend 2>/dev/null); then
    for id in $(echo "$ids" | awk '{ print $1 }'); do
        loginctl show-session "$id" 2>/dev/null | awk -F = '{ value[$1] = $2 } END {
            if (value["Class"] !~ /^user/ || value["State"] == "closing") exit
            if (value["Type"] ~ /^(x11|wayland|mir)$/) print "desktop " value["Name"]
            else if (value["TTY"] != "") print "terminal " value["Name"]
        }'
    done
fi | {
    cat
    who 2>/dev/null | awk '{ print ($2 ~ /^:/ || $NF ~ /^\(:[0-9]/ ? "desktop " : "terminal ") $1 }'
} | sort -u
