# Prints why an account could no longer log in or use sudo without some files, and changes nothing.
PATH=$PATH:/usr/sbin:/usr/local/sbin
absent_paths='' removed_paths='' shortened_paths='' removed_lines=''

# These three calls come first.
declared_absent() { absent_paths=$(printf '%s\n' "$absent_paths" "$1"); }
removed_file() { removed_paths=$(printf '%s\n' "$removed_paths" "$1"); }
removed_text() {
    shortened_paths=$(printf '%s\n' "$shortened_paths" "$1")
    removed_lines=$(printf '%s\n' "$removed_lines" "$2")
}

# USER
home_of() {
    { awk -F: -v name="$1" '$1 == name { print; found = 1; exit } END { exit !found }' /etc/passwd || getent passwd "$1"; } 2>/dev/null |
        cut -d: -f6
}

# PATH LIST
is_among() { printf '%s\n' "$2" | grep -qxF -e "$1" -e "$(readlink -f "$1" || echo "$1")"; }
is_lost() { is_among "$1" "$absent_paths" || is_among "$1" "$removed_paths"; }

# PATH: prints the lines that are certain to stay.
remaining() {
    if [ ! -f "$1" ] || is_lost "$1"; then return; fi
    if is_among "$1" "$shortened_paths"; then
        LOST=$removed_lines awk 'BEGIN { split(ENVIRON["LOST"], lines, "\n"); for (at in lines) lost[lines[at]]++ }
            lost[$0]-- <= 0' "$1"
    else
        awk 1 "$1"
    fi
}

# USER. Clients know a host by the first of these types that it has.
lost_sshd_files() {
    if [ -f /etc/ssh/sshd_config ] && is_among /etc/ssh/sshd_config "$absent_paths"; then
        echo 'sshd needs /etc/ssh/sshd_config'
    fi
    host_keys=$(sshd_settings_of "$1" 2>/dev/null | sed -n 's/^hostkey //p' | grep . || ls /etc/ssh/*host*_key 2>/dev/null)
    for type in ed25519 ecdsa _rsa ''; do
        for path in $host_keys; do
            [ -f "$path" ] || continue
            echo "$path $(ssh-keygen -lf "$path" 2>/dev/null)" | grep -qi -e "$type" || continue
            if is_lost "$path"; then echo "sshd needs the host key $path"; fi
            return
        done
    done
}

lists_key() { grep '^[[:space:]]*[^#[:space:]]' | grep -qF -e "$1"; }

# USER KEY IS_LISTED PATHS: the new configuration may list the key for the account, and writes it to these paths.
lost_key_files() {
    home=$(home_of "$1")
    paths=$(sshd_settings_of "$1" 2>/dev/null | sshd_key_files "$1")
    # If no file has the key, any other may be the one that is used.
    key=''
    for path in $paths; do
        if [ -f "$path" ] && lists_key "$2" <"$path"; then key=$2; fi
    done

    needed=''
    for path in $paths; do
        if ! is_among "$path" "$absent_paths"; then
            if is_among "$path" "$4" || [ "$3 $path" = "true $home/.ssh/authorized_keys" ]; then return; fi
        fi
        if remaining "$path" | sed '/^# muster-config: begin/,/^# muster-config: end/d' | lists_key "$key"; then return; fi
        if [ -f "$path" ] && lists_key "$key" <"$path" && ! remaining "$path" | lists_key "$key"; then needed=$path; fi
    done
    [ -z "$needed" ] || echo "the key that it uses is removed from $needed"
}

# USER TAG: whether the input has a rule with this tag that lets the user run all commands.
allows_all() {
    awk -v user="$1" -v tag="$2" -v groups="$(id -nG "$1")" '
        function names_user(list,    names, at) {
            split(list, names, ",")
            for (at in names) if (names[at] in own) return 1
            return 0
        }
        BEGIN { own[user] = own["ALL"] = 1; split(groups, all, " "); for (at in all) own["%" all[at]] = 1 }
        { sub(/#.*/, ""); gsub(/"/, ""); gsub(/[ \t]*,[ \t]*/, ","); sub(/=/, " = ") }
        $1 == "User_Alias" && names_user($4) { own[$2] = 1 }
        names_user($1) && /ALL[ \t]*(,|$)/ && (tag == "" || index($0, tag)) { found = 1 }
        END { exit !found }'
}

# COMMAND...: runs it for each file that sudo reads.
each_sudo_file() {
    for path in /etc/sudoers /etc/sudoers.d/*; do
        case ${path##*/} in *.* | *~) continue ;; esac
        if [ -f "$path" ]; then "$@" "$path"; fi
    done
}

# USER TAG RULES: the new configuration has these rules.
lost_sudo_files() {
    if [ -f /etc/sudoers ] && is_among /etc/sudoers "$absent_paths"; then
        echo 'sudo needs /etc/sudoers'
        return
    fi
    tag=$2
    # A setting may take the place of the tag.
    each_sudo_file awk 1 | allows_all "$1" "$tag" || tag=''
    each_sudo_file awk 1 | allows_all "$1" "$tag" || return 0
    { each_sudo_file remaining; printf '%s\n' "$3"; } | allows_all "$1" "$tag" ||
        echo 'its right to use sudo is removed with a file of sudoers'
}
