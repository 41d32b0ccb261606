set -eu
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/orchestray/bin
umask 022
state=/var/lib/orchestray-setup
backups=$state/backups/$(date +%Y%m%d-%H%M%S)

fail() { echo "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
digest() { cat "$@" 2>/dev/null | sha256sum; }
begin() {
    [ "$(id -u)" = 0 ] || fail "run this script as root"
    install -d -m 700 "$state"
    exec 9<"$state" && { flock -w 60 9 || fail "another script of orchestray setup is running"; }
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
}

stage() { # PATH: keeps the file's new content, from the standard input
    mkdir -p "$work/new$(dirname "$1")" && cat >"$work/new$1"
}
put() { # PATH MODE OWNER:GROUP: installs the staged file, unless it is installed already
    target=$(readlink -m "$1")
    if [ -e "$target" ]; then
        [ "$(digest "$target") $(stat -c '%a %U:%G' "$target")" != "$(digest "$work/new$1") $2 $3" ] || return 0
        mkdir -p "$backups$(dirname "$1")" && cp -p "$target" "$backups$1"
    fi
    mkdir -p "$(dirname "$target")"
    install -m "$2" -o "${3%:*}" -g "${3#*:}" "$work/new$1" "$target.new~"
    sync "$target.new~" && mv -f "$target.new~" "$target" && sync "$(dirname "$target")"
    ! has restorecon || restorecon "$target"
    echo "changed: $1"
}
put_like() { # PATH MODE OWNER:GROUP: as put, but an existing file keeps its mode and owner
    if [ -e "$1" ]; then put "$1" "$(stat -Lc %a "$1")" "$(stat -Lc %U:%G "$1")"; else put "$@"; fi
}
undo() { # PATH: restores what this run has replaced
    if [ -e "$backups$1" ]; then cp -p "$backups$1" "$1"; fi
}

# A service is reloaded until that has succeeded once with these files, also after an interrupted run.
is_loaded() { name=$1 && shift && [ "$(cat "$state/$name" 2>/dev/null)" = "$(digest "$@")" ]; }
mark_loaded() { name=$1 && shift && digest "$@" >"$state/$name"; }

need() { # PROGRAM DEBIAN_PACKAGE RPM_PACKAGE: installs a missing program, unless that upgrades a database server
    ! has "$1" || return 0
    if has apt-get; then
        export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
        apt-get -qq update >/dev/null 2>&1 || true
        ! apt-get -s --no-install-recommends install "$2" 2>&1 | grep -Eq '^(Inst|Remv) (mariadb|mysql|percona-server)-[a-z-]*server' ||
            fail "installing $2 would upgrade and restart the database server: install it in a rolling restart"
        apt-get -qq -y --no-install-recommends -o DPkg::Lock::Timeout=120 install "$2" >"$work/log" 2>&1 || tail -n 5 "$work/log" >&2
    elif has dnf; then
        dnf -q -y --exclude='*-server' install "$3" >"$work/log" 2>&1 || tail -n 5 "$work/log" >&2
    fi
    has "$1" || fail "$1 is missing: install the package $2"
    echo "changed: installed $2"
}
