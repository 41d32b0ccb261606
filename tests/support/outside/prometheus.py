"""A real Prometheus that scrapes one node and evaluates the shipped rules."""

import json
from contextlib import contextmanager

from tests.support.outside.key_value_servers import require_program, running_server
from tests.support.paths import ROOT


@contextmanager
def prometheus(folder, port, node_port):
    configuration = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ROOT / "deploy" / "prometheus" / "orchestray.rules.yml")],
        "scrape_configs": [
            {"job_name": "orchestray", "static_configs": [{"targets": [f"127.0.0.1:{node_port}"]}]}
        ],
    }
    (folder / "prometheus.yml").write_text(json.dumps(configuration))
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    command = [
        require_program("prometheus", "prometheus"),
        *options,
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    with running_server(folder, port, command):
        yield
