# Prints the services and the software of recipes that remain. A unit whose drop-in remains needs its record to start.
of_recipes() {
    for record in /var/lib/muster-units/*; do
        [ -e "$record" ] || continue
        name=${record##*/}.service
        if systemctl -q is-active "$name" || systemctl -q is-enabled "$name"; then echo "remains the unit $name, enabled or running"; fi
        [ -e "/etc/systemd/system/$name.d/muster-configured.conf" ] || rm -f "$record"
    done 2>/dev/null
    rmdir /var/lib/muster-units 2>/dev/null
    if [ -d /var/lib/muster-setup ]; then echo 'remains what recipes have installed, as listed in /var/lib/muster-setup'; fi
}
