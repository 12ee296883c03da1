# Updates the packages of a node. `$1` is `list`, which prints the name of each package with an update, or `install`.
# `kept NAME` stands for one that is not updated. No package is removed, and changed configuration files are kept.
set -eu
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"

fail() {
    echo "$1" >&2
    exit 1
}

if [ -e /etc/systemd/system/muster-state.service ]; then
    fail "it runs from memory: build its image with \`muster image build --refresh\`, run \`muster up\`, and reboot it"
elif command -v apt-get >/dev/null; then
    apt='apt-get --quiet --option DPkg::Lock::Timeout=600'
    install="export DEBIAN_FRONTEND=noninteractive; dpkg --force-confold --configure --pending
        $apt --yes --with-new-pkgs --option Dpkg::Options::=--force-confold upgrade"
    list() {
        $apt --option APT::Update::Error-Mode=any update >/dev/null
        pending=$($apt --simulate --with-new-pkgs upgrade)
        echo "$pending" | awk '$1 == "Inst" || $1 == "Conf" { if (!seen[$2]++) print $2 }
            !/^ / { is_kept = /kept back:$/; next }
            is_kept { for (at = 1; at <= NF; at++) print "kept " $at }'
    }
elif command -v dnf >/dev/null; then
    install='dnf --assumeyes upgrade'
    list() {
        pending=$(dnf --quiet --refresh check-update) || [ $? = 100 ]
        echo "$pending" | awk '/^Obsoleting/ { exit } /^[^ ]+\.[^ ]+( |$)/ { print $1 }'
    }
else
    fail "it has neither apt nor dnf"
fi

# The installation of an interrupted run goes on by itself.
while [ -d /run/systemd/system ] && systemctl is-active --quiet muster-update; do sleep 1; done

if [ "$1" = list ]; then
    list
elif [ ! -d /run/systemd/system ]; then
    sh -c "$install" </dev/null
else
    # In a unit of its own, so that a lost connection does not leave packages half installed.
    since=$(date +%s) result=0
    systemd-run --quiet --wait --collect --unit=muster-update sh -c "$install" || result=$?
    journalctl --quiet --output=cat --since="@$since" _SYSTEMD_UNIT=muster-update.service
    exit $result
fi
