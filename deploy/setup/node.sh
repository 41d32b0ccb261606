config=/etc/orchestray/orchestray.conf.json

check_version() { # RELEASE
    has orchestray || fail "orchestray is not installed: install its package, in version $1"
    found=$(orchestray --version | sed 's/^orchestray //; s/+.*//')
    [ "$found" = "$1" ] || fail "this host has orchestray $found: install version $1, as on the other nodes"
}
check_origin() { # HOST: where setup runs. A host that is no node of this installation has other or outdated secrets
    systemctl is-active --quiet orchestray || return 0
    grep -q '"RaftEnabled": *true' $config ||
        fail "a node of its own runs here, whose files setup on $1 would replace: run setup here, or stop that node"
    members=$(orchestray raft status 2>/dev/null | awk '$1 ~ /:[0-9]+$/ { sub(/:[0-9]+$/, "", $1); print $1, $2 }')
    ! echo "$members" | grep -q ' leader$' || echo "$members" | cut -d ' ' -f 1 | grep -qxF "$1" ||
        fail "$1 is none of the running nodes ($(echo "$members" | cut -d ' ' -f 1 | xargs)): run setup on one of them, with these names"
}
check_configuration() { # with the staged files in place of the installed ones
    cp "$work/new$config" "$work/check.json"
    (cd "$work/new" && find . -type f) | while read -r file; do
        sed -i "s|\"${file#.}\\([\" ]\\)|\"$work/new${file#.}\\1|g" "$work/check.json" && chmod 700 "$work/new${file#.}"
    done
    orchestray check --no-servers --config "$work/check.json" >"$work/log" || fail "nothing was installed: $(cat "$work/log")"
    grep '^warning: .* is missing on this host' "$work/log" || true
}
reach_servers() { # KEY HOST...: ssh tries a key of this name by itself
    need ssh-keyscan openssh-client openssh-clients
    folder=~orchestray/.ssh
    as_service() { runuser -u orchestray -- "$@" 9<&-; }
    as_service mkdir -p -m 700 "$folder"
    if [ "$(as_service cat "$folder/id_ecdsa" 2>/dev/null | sha256sum)" != "$(digest "$1")" ]; then
        as_service sh -c 'umask 077 && cat >"$0.new" && mv --backup=numbered "$0.new" "$0"' "$folder/id_ecdsa" <"$1"
        echo "changed: $folder/id_ecdsa"
    fi
    shift
    for host in "$@"; do
        ! as_service ssh-keygen -F "$host" -f "$folder/known_hosts" >/dev/null 2>&1 || continue
        if keys=$(ssh-keyscan -T 10 "$host" 2>/dev/null) && [ -n "$keys" ]; then
            echo "$keys" | as_service tee -a "$folder/known_hosts" >/dev/null
            echo "changed: recorded the host key of $host"
        else
            echo "warning: $host has no ssh server, so it cannot be rebuilt"
        fi
    done
}
activate() { # FILE...
    systemctl is-enabled --quiet orchestray || { systemctl enable --quiet orchestray && echo "changed: enabled the service"; }
    had_log=$(find ~orchestray -name orchestray-raft.db 2>/dev/null)
    if ! systemctl is-active --quiet orchestray; then
        systemctl start orchestray && echo "changed: started the node"
    elif is_loaded node "$@"; then
        return 0
    elif reply=$(orchestray -c api -path reload-configuration --config $config 2>&1) && echo "$reply" | grep -q '"Config reloaded"'; then
        echo "changed: reloaded the node"
    else
        [ -z "$had_log" ] || ! orchestray raft status 2>/dev/null | grep -q ' down ' ||
            fail "another raft member is down, so this node was not restarted: see orchestray raft status"
        systemctl restart orchestray && echo "changed: restarted the node"
        # The next member may restart only once this one votes again.
        [ -z "$had_log" ] || timeout 120 sh -c "until orchestray health --ready --config $config; do sleep 1; done" >/dev/null 2>&1 ||
            fail "the node knows no leader after its restart: see journalctl -u orchestray"
    fi
    systemctl is-active --quiet orchestray || fail "the node did not start: $(journalctl -u orchestray -n 5 -o cat)"
    mark_loaded node "$@"
}
