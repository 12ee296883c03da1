# Updates the packages of a node. `$1` is `list`, which prints the name of each package with an update, or `install`.
# `kept NAME` stands for one that is not updated. No package is removed, and changed configuration files are kept.
# `old NAME` is a unit or program that runs code which was replaced on the disk; the argument `old` prints only those.
set -eu
# Facts about the host, which the caller has set, along with the functions for packages.
package_manager=${package_manager?} has_systemd=${has_systemd:?}
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"

fail() {
    echo "$1" >&2
    exit 1
}

# Containers have their own files.
old_code() {
    grep -lsE '^[^ ]+ ..x. .* /(usr|opt|s?bin|lib[^/]*)/.* \(deleted\)$' /proc/[0-9]*/maps | while read -r maps; do
        process=${maps%/maps}
        [ "$(stat -Lc %d:%i "$process/root/usr")" = "$(stat -Lc %d:%i /usr)" ] || continue
        grep -m 1 -o '[^/]*\.service$' "$process/cgroup" || cat "$process/comm" || true
    done 2>/dev/null | sort -u | sed 's/^/old /'
}

if [ -e /etc/systemd/system/muster-state.service ]; then
    fail "it runs from memory: build its image with \`muster image build --refresh\`, run \`muster up\`, and reboot it"
elif [ "$package_manager" = apt-get ]; then
    apt=$(package_command)
    install="${apt_environment:?} dpkg --force-confold --configure --pending; $apt --with-new-pkgs upgrade"
    list() {
        packages_refresh
        pending=$($apt --simulate --with-new-pkgs upgrade)
        echo "$pending" | awk '$1 == "Inst" || $1 == "Conf" { if (!seen[$2]++) print $2 }
            !/^ / { is_kept = /kept back:$/; next }
            is_kept { for (at = 1; at <= NF; at++) print "kept " $at }'
    }
elif [ "$package_manager" = dnf ]; then
    install="$(package_command) upgrade"
    list() {
        pending=$(dnf --quiet --refresh check-update) || [ $? = 100 ]
        echo "$pending" | awk '/^Obsoleting/ { exit } /^[^ ]+\.[^ ]+( |$)/ { print $1 }'
    }
else
    fail "it has neither apt nor dnf"
fi

# The installation of an interrupted run goes on by itself.
while $has_systemd && systemctl is-active --quiet muster-update; do sleep 1; done

if [ "$1" = list ]; then
    list
    old_code
elif [ "$1" = old ]; then
    old_code
elif ! $has_systemd; then
    sh -c "$install" </dev/null
else
    # In a unit of its own, so that a lost connection does not leave packages half installed.
    since=$(date +%s) result=0
    systemd-run --quiet --wait --collect --unit=muster-update sh -c "$install" || result=$?
    journalctl --sync || true
    journalctl --quiet --output=cat --since="@$since" _SYSTEMD_UNIT=muster-update.service
    exit $result
fi
