"""Finds the API for a command: the given endpoints, or else this host's node."""

from __future__ import annotations

import os
import re
from http import HTTPStatus
from pathlib import Path

from api.cli.client.http import Api, choose_api, parse_endpoint
from api.cli.client.options import ClientError, Options

DEFAULT_API = "http://localhost:3000"
PACKAGED_CONFIG = Path("/etc/orchestray/orchestray.conf.json")
_NODE_FILES = (PACKAGED_CONFIG, Path("/etc/orchestrator.conf.json"))
_USES_TLS = re.compile(rb'"UseSSL"\s*:\s*"?true', re.IGNORECASE)


def find_api(options: Options, *, changes: bool = True) -> Api:
    """Raises ClientError. A login from a configuration file goes only to that file's node."""
    auth, header = options.auth, options.headers_auth
    if options.api:
        return choose_api(options.api, auth=auth, header=header, changes=changes)
    default = parse_endpoint(DEFAULT_API, auth=auth, header=header)
    settings = options.node_settings
    if settings is None and not options.config:
        file = next((file for file in _NODE_FILES if os.access(file, os.R_OK)), None)
        # Loading the file would slow down every command, so it is loaded only if the default fails.
        # A request without TLS would make a node with TLS warn of an outdated proxy.
        if file is None or (
            not _USES_TLS.search(file.read_bytes()) and default.status_of("v2/session") == HTTPStatus.OK
        ):
            return default
    else:
        file = Path(options.config)

    from api.cli.own_node import own_api
    from services.config import ConfigurationError, load

    try:
        return own_api(settings or load([file]).settings, auth=auth, header=header)
    except (ConfigurationError, OSError) as error:
        raise ClientError(f"this host's node was not found; set ORCHESTRATOR_API, or fix: {error}") from None
