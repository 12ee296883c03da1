#!/bin/sh
# Changes the network of this node, and takes that back unless the owner confirms it. Its folder has the list `paths`, those
# files below `new`, its `addresses`, and the `peers` that it must reach.
set -eu
cd "${0%/*}"
unit=muster-router.service
exec 9<.
flock 9

at_boot=/etc/systemd/system/muster-network-undo.service

# systemd-networkd neither changes a bond or VLAN that exists, nor undoes the settings that have left a file.
undo() { # SIDE PATH
    name=${2##*/11-muster-}
    name=${name%.*}
    case $2 in
    *.netdev) ip link delete "$name" ;;
    *.network)
        mac=$(sed -n 's/^PermanentMACAddress=//p' "$2")
        [ -z "$mac" ] || name=$(ip -brief link | awk -v mac="$mac" '$3 == mac && $1 !~ /@/ { print $1; exit }')
        if grep -q ^MTUBytes "$2" && ! grep -qs ^MTUBytes "$1$2"; then ip link set "$name" mtu 1500; fi
        if [ ! -e "$1$2" ]; then ip address flush "$name" && ip link set "$name" down nomaster; fi
        ;;
    esac
}

switch_to() {
    if grep -q router paths && [ -e /etc/systemd/system/$unit ]; then systemctl --quiet disable --now $unit; fi
    while read -r path; do
        [ ! -e "$path" ] || undo "$1" "$path" || true
        if [ -e "$1$path" ]; then install -m 644 "$1$path" "$path" && sync "$path"; else rm -f "$path"; fi
    done <paths
    systemctl restart systemd-networkd
    if grep -q router paths && [ -e /etc/systemd/system/$unit ]; then systemctl --quiet enable --now $unit; fi
}

end_trial() {
    systemctl --quiet --no-reload disable "${at_boot##*/}"
    rm -f $at_boot tried
    sync "${at_boot%/*}"
}

case $1 in
try)
    while read -r path; do [ ! -e "$path" ] || cp "$path" "old$path"; done <paths
    printf '%s\n' '[Service]' Type=oneshot "ExecStart=/bin/sh $0 revert" '[Install]' WantedBy=multi-user.target >$at_boot
    systemctl --quiet --no-reload enable "${at_boot##*/}"
    sync -f . $at_boot
    switch_to new
    touch tried
    ;;
confirm)
    [ ! -e confirmed ] || exit 0
    test -e tried
    while read -r name address; do ip -4 -brief address show "$name" | grep -q " UP .* $address" || exit 1; done <addresses
    while read -r address mtu; do ping -c 1 -W 2 -M 'do' -s $((mtu - 28)) "$address"; done <peers
    # A router need not answer a ping, but ARP.
    grep -rh ^Gateway= new | while IFS='=' read -r _ gateway; do
        ping -c 1 -W 2 "$gateway" || ip neighbour show "$gateway" | grep -q REACHABLE
    done
    end_trial
    touch confirmed
    systemctl stop muster-network-revert.timer || true
    ;;
revert)
    [ -e $at_boot ] || exit 0
    switch_to old
    end_trial
    ;;
esac
