# shellcheck shell=sh disable=SC2154
# `unit NAME` or `service NAME`: fails unless its data is present. The agent puts `require_all` and `waiting` before this text.
case $1 in
service) require_all service "$2" ;;
unconfined) require_all unit "$2" ;;
unit)
    # Noted first, since a hung disk ends this script.
    mkdir -p "$waiting" && touch "$waiting/$2"
    # Settings such as PrivateDevices and StateDirectory hide disks from a unit and change its mounts, even for this script.
    if ! reason=$(require_all unit "$2" 2>&1) &&
        ! systemd-run --quiet --collect --service-type=oneshot --property=DefaultDependencies=no \
            --description="Check of the data of $2" /bin/sh "$0" unconfined "$2" 2>/dev/null; then
        echo "$reason" >&2
        exit 1
    fi
    rm -f "$waiting/$2" || :
    ;;
esac
