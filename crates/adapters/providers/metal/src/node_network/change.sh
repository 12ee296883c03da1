#!/bin/sh
# Changes the network of this node, and takes that back unless the owner confirms it. Its folder has the list `paths`, those
# files below `old` and `new`, and the lists `cards` and `addresses` of what must exist.
set -eu
cd "${0%/*}"
unit=muster-router.service
exec 9<.
flock 9

is_as() { if [ -e "$1$2" ]; then cmp -s "$1$2" "$2"; else [ ! -e "$2" ]; fi; }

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

case $1 in
unedited) while read -r path; do is_as old "$path" || is_as new "$path" || exit 1; done <paths ;;
cards) while read -r name; do [ -e "/sys/class/net/$name" ] || exit 1; done <cards ;;
try)
    switch_to new
    touch tried
    ;;
confirm)
    test -e tried
    while read -r name address; do ip -4 -brief address show "$name" | grep -q " UP .* $address" || exit 1; done <addresses
    systemctl stop muster-network-revert.timer || true
    touch confirmed
    ;;
revert)
    [ ! -e confirmed ] || exit 0
    rm -f tried
    switch_to old
    ;;
esac
