# Loaded by Debian's initramfs for the kernel argument `boot=muster`: gets an address, and runs the first stage of Muster.
# shellcheck disable=SC2154 # `rootmnt` is set by the initramfs

mount_top() { :; }
mount_premount() { :; }
mount_bottom() { :; }

say() { echo "muster: $*"; }

argument() {
    tr ' ' '\n' </proc/cmdline | sed -n "s/^muster\.$1=//p" | tail -n 1
}

find_link() {
    for link in /sys/class/net/*; do
        if [ "$(cat "$link/address")" = "$1" ]; then echo "${link##*/}"; return 0; fi
    done
    return 1
}

cards_without_driver() {
    for card in /sys/bus/pci/devices/*; do
        case $(cat "$card/class") in
        0x02*) [ -e "$card/driver" ] || printf ' %s:%s' "$(cut -c3- "$card/vendor")" "$(cut -c3- "$card/device")" ;;
        esac
    done
}

mountroot() {
    server=$(argument server) mac=$(argument mac) program=$(argument program)
    udevadm settle --timeout 60
    until link=$(find_link "$mac"); do
        say "Linux finds no network card $mac. Cards without a driver:$(cards_without_driver)"
        sleep 5
    done
    ip link set "$link" up
    cat >/lease.sh <<'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
# Without its link-local address of IPv6, systemd-networkd never finishes, and the boot waits two minutes for it.
ip -4 address flush dev "$interface"
ip address add "$ip/${mask:-24}" dev "$interface"
[ -z "$router" ] || ip route add default via "${router%% *}"
printf '%s\n' "$ip/${mask:-24}" "${router%% *}" "$dns" >/lease
END
    chmod +x /lease.sh
    until udhcpc -f -q -n -C -t 10 -T 2 -i "$link" -s /lease.sh; do
        say "no answer to DHCP on $link (carrier: $(cat "/sys/class/net/$link/carrier")). Check the cable, and spanning tree on the switch"
    done
    # The name of the program ends with the start of its SHA-256. The option `-T` crashes the wget of Debian 12.
    until timeout 600 wget -q -O /muster "http://$server/files/$program" && sha256sum /muster | grep -q "^${program##*-}"; do
        say "cannot download $program from $server; trying again"
        sleep 5
    done
    chmod +x /muster
    until HOME=/root /muster provider-helper metal first-stage "$server" "$mac" "$rootmnt"; do
        say "the first stage has failed; restarting the machine in a minute"
        sleep 60
        reboot -f
    done
}
