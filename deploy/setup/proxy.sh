config=/etc/haproxy/haproxy.cfg
first='# From here to its end mark, `orchestray setup` replaces this file.'
last='# End of the part that `orchestray setup` replaces.'

writers() { awk '$1 == "listen" { name = $2 } $1 == "bind" && name ~ /-writer$/ { print name, $2 }' "$1"; }
ports() { awk '$1 == "bind" { count = split($2, all, ","); for (i = 1; i <= count; i++) { sub(/.*:/, "", all[i]); print all[i] } }' "$1"; }
listening() { cat /proc/net/tcp* | awk '$4 == "0A" { sub(/.*:/, "0x", $2); print $2 }' | xargs -r printf '%d\n'; }

merge_routes() { # the staged file has only the routes
    need haproxy haproxy haproxy
    need socat socat socat
    version=$(haproxy -v | sed -n '1s/.* version \([0-9]*\.[0-9]*\).*/\1/p')
    [ "$(printf '2.4\n%s\n' "$version" | sort -V | head -n 1)" = 2.4 ] || fail "HAProxy $version is too old: install 2.6 or newer"
    mv "$work/new$config" "$work/routes"
    if head -n 1 $config 2>/dev/null | grep -q '^# Printed by `orchestray template haproxy' || [ ! -f $config ]; then
        printf 'global\n    log /dev/log local0\n    user haproxy\n    group haproxy\n' >"$work/others"
        writers "$work/routes" >"$work/writers"
        lost=$([ ! -f $config ] || writers $config | grep -vxFf "$work/writers" | xargs)
        [ -z "$lost" ] || fail "$config would lose $lost: run setup for each of those clusters, with its port in --port"
    else
        awk -v first="$first" -v last="$last" '$0 == first { own = 1 } !own { print } $0 == last { own = 0 }' $config >"$work/others"
        { writers "$work/routes" && writers "$work/others"; } | cut -d ' ' -f 1 >"$work/writers"
        lost=$(writers $config | cut -d ' ' -f 1 | grep -vxFf "$work/writers" | sed 's/-writer$//' | xargs)
        [ -z "$lost" ] || fail "$config would lose the routes of $lost, which these nodes do not route: if that cluster is gone, delete its sections"
    fi
    ! grep -q '^listen acting-agent' "$work/others" || fail "$config has routes that were added by hand: delete those sections"
    ports "$work/routes" >"$work/ports"
    taken=$(ports "$work/others" | grep -xFf "$work/ports" | xargs)
    [ -z "$taken" ] || fail "another listener in $config has the port $taken: choose the cluster's with --port"
    { [ ! -f $config ] || ports $config; } >"$work/held"
    taken=$(listening | grep -xFf "$work/ports" | grep -vxFf "$work/held" | sort -u | xargs)
    [ -z "$taken" ] || fail "another program listens on the port $taken: stop it, or choose the cluster's with --port"
    { cat "$work/others"; echo "$first"; cat "$work/routes"; echo "$last"; } | stage $config
    extra=$(systemctl show -p Environment haproxy | tr ' ' '\n' | sed -n 's/^\(Environment=\)\{0,1\}CFGDIR=/-f /p')
    # shellcheck disable=SC2086
    haproxy -c -f "$work/new$config" $extra >"$work/log" 2>&1 || fail "HAProxy refuses the routes, so nothing was installed: $(cat "$work/log")"
}
activate() { # FILE...
    if has getsebool && getsebool haproxy_connect_any 2>/dev/null | grep -q 'off$'; then
        setsebool -P haproxy_connect_any on && echo "changed: SELinux lets HAProxy use the ports"
    fi
    systemctl is-enabled --quiet haproxy || { systemctl enable --quiet haproxy && echo "changed: enabled HAProxy"; }
    ! { systemctl is-active --quiet haproxy && is_loaded proxy "$@"; } || return 0
    systemctl daemon-reload
    install -d -m 700 /run/haproxy-state
    systemctl reset-failed haproxy 2>/dev/null || true
    if ! systemctl reload-or-restart haproxy; then
        undo $config
        fail "HAProxy did not load the routes: $(journalctl -u haproxy -n 200 -o cat | grep -E 'ALERT|[Ff]ail' | tail -n 5)"
    fi
    echo "changed: reloaded HAProxy"
    mark_loaded proxy "$@"
}
