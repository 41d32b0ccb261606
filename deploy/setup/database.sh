own=/etc/mysql/orchestray
options=$own/zz-orchestray.cnf

find_server() { # HOSTNAME PID_FILE
    [ "$(uname -n)" = "$1" ] || fail "this script is for $1, but this host is $(uname -n)"
    pid=$(cat "$2" 2>/dev/null) && [ -d "/proc/$pid" ] || fail "no server runs with $2. One in a container needs its files by hand"
    user=$(id -nu "$(awk '$1 == "Uid:" { print $2 }' "/proc/$pid/status")")
    program=$(tr '\0' '\n' <"/proc/$pid/cmdline" | head -n 1)
    defaults=$(tr '\0' '\n' <"/proc/$pid/cmdline" | grep -E '^--defaults-(file|extra-file|group-suffix)=' || true)
    case $defaults in *group-suffix*) fail "several servers share this host's option files: add the lines by hand" ;; esac
    echo "unit: $(sed -n 's,^0::.*/\([^/]*\.service\).*,\1,p; s,.*name=systemd:.*/\([^/]*\.service\).*,\1,p' "/proc/$pid/cgroup" | head -n 1)"
    scratch=$(mktemp -d) && chown "$user" "$scratch"
    trap 'rm -rf "$work" "$scratch"' EXIT
}
# As its own user, which shows what the server may read, and trusts it with nothing more.
server() { (cd "$scratch" && timeout 60 setpriv --reuid "$user" --regid "$(id -g "$user")" --init-groups "$program" "$@" 9<&-); }

last_option_file() {
    case $defaults in
    --defaults-file=*) echo "${defaults#*=}" | head -n 1 ;;
    *) for file in $(server --no-defaults --datadir="$scratch" --verbose --help 2>/dev/null | sed -n '/^Default options are read/{n;p;}'); do
        case $file in /*) [ ! -f "$file" ] || echo "$file" ;; esac
    done | tail -n 1 ;;
    esac
}
names='function name(text) { sub(/^--/, "", text); sub(/ *=.*/, "", text); gsub(/-/, "_", text); sub(/^loose_/, "", text); return text }'
unread() { # FILE: prints the options of the file that the server would not start with
    # shellcheck disable=SC2086
    server $defaults --print-defaults | tr ' ' '\n' | awk "$names"'
        FILENAME == "-" { value = $0; sub(/^[^=]*=/, "", value); read[name($0)] = value; next }
        /^[a-z].*=/ && read[name($0)] != $3 { print $1 }' - "$1"
}
install_options() {
    top=$(last_option_file) && top=${top:-/etc/my.cnf}
    folder=$(sed -n 's/^!includedir  *//p' "$top" 2>/dev/null | tail -n 1)
    place=$options
    [ -z "$folder" ] || grep -qxF "!include $options" "$top" || place=${folder%/}/zz-orchestray.cnf
    # Lines that a run on another host has installed stay.
    cp "$work/new$options" "$scratch/new.cnf"
    [ ! -f "$place" ] || awk "$names"' NR == FNR { set[name($0)] = 1; next } /^[a-z]/ && !(name($0) in set)' \
        "$work/new$options" "$place" >>"$scratch/new.cnf"
    chmod 644 "$scratch/new.cnf" && stage "$place" <"$scratch/new.cnf"
    if [ "$(digest "$place")" != "$(digest "$scratch/new.cnf")" ]; then
        test="--verbose --help"
        ! server --no-defaults --datadir="$scratch" --verbose --help 2>/dev/null | grep -q validate-config || test=--validate-config
        # shellcheck disable=SC2086
        server --defaults-file="$scratch/new.cnf" --datadir="$scratch" $test >/dev/null 2>"$work/log" ||
            fail "the server refuses the new options, so they were not installed: $(tail -n 3 "$work/log")"
    fi
    put "$place" 644 root:root
    if [ -n "$(unread "$place")" ] && ! grep -qsxF "!include $place" "$top"; then
        { cat "$top" 2>/dev/null || true; printf '\n!include %s\n' "$place"; } | stage "$top"
        put_like "$top" 644 root:root
    fi
    missing=$(unread "$place" | xargs)
    [ -z "$missing" ] || fail "the server does not start with $missing from $place: remove them from the files that it reads later"
}
install_certificate() { # CERTIFICATE KEY
    put "$1" 644 root:root
    put "$2" 640 "root:$(id -gn "$user")"
}
admit_rebuilds() { # PUBLIC_KEY
    need mariadb-backup mariadb-backup mariadb-backup
    keys=~root/.ssh/authorized_keys
    [ -d ~root/.ssh ] || install -d -m 700 ~root/.ssh
    ! grep -qsxF "restrict $1 orchestray-rebuild" "$keys" || return 0
    { grep -sv ' orchestray-rebuild$' "$keys" || true; echo "restrict $1 orchestray-rebuild"; } | stage "$keys"
    put_like "$keys" 600 root:root
}
