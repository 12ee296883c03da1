# Prepares a node for the upgrade of its agent. Expects the names of the files.
# shellcheck disable=SC2154
installed=/usr/local/lib/muster/muster
cd /var/lib/muster || exit 1

# PROGRAM: keeps the program to which the new agent returns if it fails.
keep_former() {
    mkdir -p "$folder" || return
    rm -rf "$folder/started" "$folder/${failure:?}" before-migration
    path=$(readlink "$1" || echo "$1")
    # A controller runs the installed program too, and must keep the new one.
    [ ! -e /etc/systemd/system/muster-controller.service ] || path=
    case $path in
    "$installed" | "$installed (deleted)" | "$installed.former"*)
        # The agent's folder may not allow programs.
        rm -f "$installed.kept"
        ln -L "$1" "$installed.kept" 2>/dev/null || copy "$1" "$installed.kept" || return
        rm -f "$installed.former" && mv "$installed.kept" "$installed.former" && ln -sf "$installed.former" "$folder/$former" ;;
    *)
        copy "$1" "$folder/kept" && mv -f "$folder/kept" "$folder/$former" ;;
    esac || return
    sync "$folder/$former" "$folder" . 2>/dev/null || :
}

# For a command that the agent runs.
keep_running_agent() {
    keep_former "/proc/$PPID/exe"
}

# For a log-in, before the program is replaced.
keep_installed_agent() {
    [ -e "$folder/$former" ] || keep_former "$installed"
}

# FROM TO: a partial copy would leave the disk full.
copy() {
    cp "$1" "$2" || { rm -f "$2"; return 1; }
}

# Gives the running agent its program back, after an upgrade that has failed before the restart.
put_back_former() {
    if [ -e "$installed.former" ]; then
        cmp -s "$installed.former" "$installed" || mv -f "$installed.former" "$installed" || return
        rm -f "$installed.former" "$folder/$former"
    fi
}

print_failure() {
    cat "$folder/$failure" 2>/dev/null || :
}
