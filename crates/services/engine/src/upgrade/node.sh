# Prepares a node for the upgrade of its agent, which is the parent of this shell. Expects the names of the files.
installed=/usr/local/lib/muster/muster
cd /var/lib/muster || exit 1

# Keeps the running program, to which the new agent returns if it fails.
keep_former() {
    running=/proc/$PPID/exe
    mkdir -p "$folder" || return
    rm -rf "$folder/started" "$folder/${failure:?}" before-migration
    case $(readlink "$running") in
    "$installed" | "$installed (deleted)" | "$installed.former"*)
        # The agent's folder may not allow programs.
        rm -f "$installed.kept"
        ln -L "$running" "$installed.kept" 2>/dev/null || cp "$running" "$installed.kept" || return
        rm -f "$installed.former" && mv "$installed.kept" "$installed.former" && ln -sf "$installed.former" "$folder/$former" ;;
    *)
        cp "$running" "$folder/kept" && mv -f "$folder/kept" "$folder/$former" ;;
    esac || return
    sync "$folder/$former" "$folder" . 2>/dev/null || :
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
