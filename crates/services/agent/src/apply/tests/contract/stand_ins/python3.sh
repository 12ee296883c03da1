#!/bin/sh
# Creates a virtual environment, and installs requirements of the form NAME==VERSION as one module each.
for last; do :; done
case "$2 $3" in
'venv '*)
    mkdir -p "$last/bin" "$last/lib/python3.11/site-packages"
    ln -sf "$0" "$last/bin/python3"
    ;;
'-c '*) sed 's/=.*//' "$4" ;;
'-m pip')
    cd "${0%/*}/../lib/python3.11/site-packages" || exit
    while IFS='=' read -r name _ version; do
        info=$name-$version.dist-info
        case $* in *--force-reinstall*) ;; *) [ ! -e "$info" ] || continue ;; esac
        rm -rf "$name"-*.dist-info
        mkdir "$info"
        echo "$name-$version" >"$name.py"
        printf '%s,,\n' "$name.py" "$info/RECORD" >"$info/RECORD"
    done <"$last"
    ;;
esac
