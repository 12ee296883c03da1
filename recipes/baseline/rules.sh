#!/bin/sh
# Manages one table of nftables for a recipe, and leaves all others alone: rules COMMAND FAMILY TABLE
#
#   check     succeeds if nftables would accept the input
#   load      replaces the table by the input, in one transaction
#   fill SET  gives a set of a loaded table the lines of the input as its elements
#   verify    succeeds if the kernel still has the rules that were loaded
#   unload    deletes the table
set -eu
PATH=$PATH:/usr/sbin:/sbin
table="$2 $3"
# nftables.conf loads the files *.nft in this folder again, in the order of their names.
folder=/run/muster-firewall
saved=$folder/$3

deletion() { printf '%s\n' "table $table" "delete table $table"; }
listing() { nft --stateless --terse list table "$table" 2>/dev/null; }

# apply FILE: runs the input, and saves it if nftables has accepted it.
apply() {
    cat >"$1.new"
    nft --file "$1.new" && mv "$1.new" "$1"
}

mkdir -p $folder
exec 8<$folder
flock 8
case $1 in
    check) { deletion; cat; } | nft --check --file - ;;
    load)
        { deletion; cat; } | apply "$saved.nft"
        rm -f "$saved".set-*
        listing >"$saved.listed" || true
        ;;
    fill)
        listing | grep -q "set $4 " || exit 0
        { echo "flush set $table $4"; sed "s/.*/add element $table $4 { & }/"; } | apply "$saved.set-$4.nft"
        ;;
    verify)
        listing | cmp -s - "$saved.listed" && exit
        echo "the rules of the firewall were changed or removed in the table $table" >&2
        exit 1
        ;;
    unload)
        rm -f "$saved".*
        deletion | nft --file -
        ;;
    *) sed -n 's/^#   //p' "$0" >&2; exit 64 ;;
esac
