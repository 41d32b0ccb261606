# The functions of the deb's and the rpm's maintainer scripts. scripts/package appends a call to each copy.
set -e
PATH=$PATH:/usr/sbin:/sbin

units='orchestray.service orchestray-head.service orchestray-worker.service'
# Lists the units that an upgrade has stopped. After a reboot, only enabled units should start.
stopped=/run/orchestray-upgrade

say() { echo "orchestray: $*" >&2; }
has_systemd() { [ -d /run/systemd/system ]; }

refuse_wheel_installation() {
    [ -e /opt/orchestray/pyvenv.cfg ] || return 0
    say "/opt/orchestray holds an installation from the wheel, which this package does not overwrite."
    say "Remove it as follows, and install the package again. The configuration and the store are kept."
    echo "    systemctl disable --now orchestray
    rm -f /etc/systemd/system/orchestray.service
    (cd /opt/orchestray && rm -rf bin include lib lib64 pyvenv.cfg constraints.txt)" >&2
    exit 1
}

# Only a node in one of the known units can be stopped and started again.
refuse_unmanaged_node() {
    for file in $(grep -las '^/opt/orchestray/python/.*/rayle[t]' /proc/[0-9]*/cmdline); do
        process=${file%/cmdline}
        case $(tr '\0' '\n' <"$file" | head -n 1) in /opt/orchestray/python/*/raylet) ;; *) continue ;; esac
        # A process in a container has several PIDs, and its own copy of the files.
        if grep -Eqs '^NSpid:\s+[0-9]+\s+[0-9]' "$process/status"; then continue; fi
        if grep -Eqs '/orchestray(-head|-worker)?\.service(/|$)' "$process/cgroup"; then continue; fi
        say "a node runs outside the units $units (its raylet has PID ${process#/proc/})."
        say "Its files cannot be replaced or removed while it runs. Stop it, and repeat the command."
        exit 1
    done
}

# "activating" includes a unit that systemd is about to restart.
running_units() {
    has_systemd || return 0
    for unit in $units; do
        case $(systemctl is-active "$unit") in active | activating | reloading) echo "$unit" ;; esac
    done
}

# Ray starts actors from the files on disk, so a running node would mix two versions. That is why policy-rc.d is
# not consulted: the units are always stopped, and only those are started again.
before_unpacking() {
    refuse_wheel_installation
    refuse_unmanaged_node
    getent group orchestray >/dev/null || groupadd --system orchestray
    getent passwd orchestray >/dev/null ||
        useradd --system --gid orchestray --home-dir /var/lib/orchestray --shell /usr/sbin/nologin orchestray
    for unit in $(running_units); do
        say "stopping $unit for the upgrade"
        echo "$unit" >>"$stopped"
        systemctl stop "$unit"
    done
}

start_stopped_units() {
    [ -e "$stopped" ] || return 0
    for unit in $(sort -u "$stopped"); do
        say "starting $unit"
        # The files are installed, so a failed start must not leave the package half-configured.
        systemctl start "$unit" || say "$unit did not start, and systemd keeps trying: see journalctl -u $unit"
    done
    rm -f "$stopped"
}

after_unpacking() {
    [ -d /etc/orchestray ] || install -d -m 750 -o root -g orchestray /etc/orchestray
    [ -d /var/lib/orchestray ] || install -d -m 700 -o orchestray -g orchestray /var/lib/orchestray
    if has_systemd; then systemctl daemon-reload; fi
    own_unit=/etc/systemd/system/orchestray.service
    if [ -f "$own_unit" ] && [ "$(cat "$own_unit")" != "$(cat /usr/lib/systemd/system/orchestray.service)" ]; then
        say "$own_unit overrides the unit of this package, and differs from it"
    fi
    start_stopped_units
    [ -e /etc/orchestray/orchestray.conf.json ] || [ -e /etc/orchestray/ray.env ] ||
        say "to configure this node, run: orchestray setup HOST (a MySQL server of the cluster)"
}

# An enabled unit without its program would be restarted forever after the next boot.
before_removal() {
    refuse_unmanaged_node
    for unit in $(running_units); do systemctl stop "$unit"; done
    for unit in $units; do
        case $(systemctl is-enabled "$unit" 2>/dev/null) in enabled) systemctl --quiet disable "$unit" ;; esac
    done
    rm -f "$stopped"
}

after_removal() {
    rm -rf /opt/orchestray/python # Python may have added compiled files
    rmdir /opt/orchestray 2>/dev/null || true # it may hold the operator's hooks
    if has_systemd; then systemctl daemon-reload; fi
}

# The store may hold the only copy of a failed master's transactions, so it is never deleted, nor is its owner.
purge() {
    if [ -e /opt/orchestray/bin/orchestray ]; then
        say "/etc/orchestray is kept, because another installation in /opt/orchestray uses it"
        return 0
    fi
    rm -rf /etc/orchestray
    rmdir /var/lib/orchestray 2>/dev/null || [ ! -d /var/lib/orchestray ] ||
        say "the store in /var/lib/orchestray is kept: delete it if you no longer need it"
}
