"""Containers that boot systemd, and the manual's commands that install a node in them."""

from __future__ import annotations

import json
import secrets

from tests.integration.deployment.containers import docker, documented_blocks
from tests.support.waiting import wait_until

FILE = "/etc/orchestray/orchestray.conf.json"
SOURCES = (
    "pyproject.toml",
    "constraints.txt",
    "README.md",
    "actors",
    "api",
    "services",
    "orchestray",
    "deploy",
)
INSTALL, CONFIGURATION, WRITE_SECRETS, START = documented_blocks("deploy/install.md", "Install a node")[:4]


class Machine:
    """A container whose first process is systemd. It may mount, and manage its own control groups."""

    def __init__(self, image="installed", *options, name=""):
        self.name = name or secrets.token_hex(4)
        boot = "findmnt -lRno TARGET /sys/fs/cgroup | xargs -n1 mount -o remount,bind,rw && exec /sbin/init"
        options += (
            "--workdir=/src",
            "--cap-add=SYS_ADMIN",
            "--cgroupns=private",
            "--tmpfs=/run",
            "--shm-size=256m",
        )
        options += ("--security-opt=apparmor=unconfined", "--env=container=docker", "--stop-signal=RTMIN+3")
        docker("run", "--detach", f"--name={self.name}", *options, image, "sh", "-c", boot)
        self.wait_booted()
        self.reboot()  # some units, such as a package's sockets, are inactive until then

    def reboot(self):
        docker("restart", "--time=60", self.name, seconds=90)
        self.wait_booted()

    def wait_booted(self):
        self.until("systemctl is-system-running | grep -E 'running|degraded'", 90)

    def sh(self, script, **options):
        return docker("exec", "--interactive", "--workdir=/src", self.name, "sh", "-ec", script, **options)

    def succeeds(self, script):
        return self.sh(script, check=False).returncode == 0

    def until(self, script, seconds=30):
        wait_until(lambda: self.succeeds(script), seconds, lambda: f"{script}: {self.journal()}")

    def journal(self):
        return self.sh("journalctl --no-pager -n 60", check=False).stdout + docker("logs", self.name).stderr

    def property(self, name, unit="orchestray"):
        return self.sh(f"systemctl show --value -p {name} {unit}").stdout.strip()

    def configure(self, password="unused", **changes):
        self.sh(
            f"cat >{FILE}", input=json.dumps(json.loads(CONFIGURATION) | {"DiscoverySeeds": []} | changes)
        )
        self.sh(WRITE_SECRETS.replace("…", password))


def get(path, host="127.0.0.1"):
    return f"curl -sf -m 3 http://{host}:3000/{path}"
