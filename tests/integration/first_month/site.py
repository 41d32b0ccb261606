"""A site's hosts, as containers with systemd and untouched packages, and a MediaWiki in use."""

from __future__ import annotations

import json
import os
import pty
import select
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pymysql

from services.sandbox.binaries import find_mysqld
from tests.integration.deployment.containers import docker, import_system, prepared
from tests.integration.deployment.machines import Machine
from tests.integration.deployment.packages import BARE_IMAGE
from tests.support.waiting import MARGIN, wait_until

DOMAIN = "example.com"
ADDRESSES = {
    name: f"10.77.0.{number}"
    for number, name in enumerate(("db1", "db2", "db3", "db4", "crm1", "crm2", "orc3", "orc4", "app1"), 11)
}
ADMIN_PASSWORD, REPLICATION_PASSWORD = "The-admin-2027", "Repl-2027"
_APT = "DEBIAN_FRONTEND=noninteractive apt-get -qq --yes --no-install-recommends install"
_BASE = f"""
    echo 'deb [trusted=yes] file:/site ./' >/etc/apt/sources.list && apt-get -qq update
    {_APT} openssh-server nftables
    ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
    cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
    echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/root/.ssh/known_hosts
"""
_MYSQL = """
    useradd --system mysql && install -d -o mysql -g mysql /var/lib/mysql
    printf '%s\\n' '[mysqld]' basedir=/opt/mysql plugin_dir=/opt/mysql/lib/plugin datadir=/var/lib/mysql \\
        socket=/run/mysqld/mysqld.sock pid_file=/run/mysqld/mysqld.pid mysqlx=OFF >/etc/my.cnf
    printf '%s\\n' '[Service]' User=mysql RuntimeDirectory=mysqld Restart=on-failure \\
        RestartForceExitStatus=16 Environment=MYSQLD_PARENT_PID=1 ExecStart=/opt/mysql/bin/mysqld \\
        '[Install]' WantedBy=multi-user.target >/etc/systemd/system/mysql.service
"""
"""conda-forge's build has no unit. This one has the settings of Oracle's."""
_IMAGES = {
    "plain": (BARE_IMAGE, _BASE),
    "mariadb": ("plain", f"{_APT} mariadb-server"),
    "mysql": ("plain", _MYSQL),
    "wiki": ("plain", f"{_APT} mediawiki apache2 libapache2-mod-php php-mysql"),
}
_ADMIN = (
    f"SET sql_log_bin = 0; CREATE USER dba IDENTIFIED BY '{ADMIN_PASSWORD}'; "
    "GRANT ALL ON *.* TO dba WITH GRANT OPTION;"
)
_EDITOR = """#!/bin/sh
while sleep 1; do
    title=P$(date +%s%N)
    reply=$(curl -sfm 30 localhost/mediawiki/api.php -d "action=edit&format=json" \\
        -d "title=$title&text=x&token=%2B%5C")
    case $reply in
    *'"result":"Success"'*) echo "$title" >>/confirmed ;;
    *) echo "$title" $reply | cut -c 1-300 >>/failed ;;
    esac
done
"""


class Host(Machine):
    """It attaches to a container that runs already."""

    def __init__(self, name):
        self.name = name

    def output(self, script, seconds=120):
        return self.sh(script, seconds=seconds).stdout.strip()

    def sql(self, *statements):
        login = {"user": "dba", "password": ADMIN_PASSWORD, "connect_timeout": 10, "read_timeout": 60}
        with (
            pymysql.connect(host=ADDRESSES[self.name], autocommit=True, **login) as link,
            link.cursor() as cursor,
        ):
            for statement in statements:
                cursor.execute(statement)
            return cursor.fetchall()

    def await_server(self):
        def answers():
            try:
                return self.sql("SELECT 1")
            except pymysql.OperationalError:
                return False

        wait_until(answers, 60, self.journal)

    def type(self, command, answers=(), seconds=600):
        """Type a command at a terminal, and answer its questions. Return its exit status and its output."""
        terminal, inner = pty.openpty()
        words = ["docker", "exec", "-it", "--workdir=/packages", self.name, "sh", "-c", command]
        output, seen, deadline = "", 0, time.monotonic() + seconds * MARGIN
        with subprocess.Popen(words, stdin=inner, stdout=inner, stderr=inner) as process:
            os.close(inner)
            try:
                while select.select([terminal], [], [], max(0, deadline - time.monotonic()))[0]:
                    output += os.read(terminal, 65536).decode(errors="replace")
                    if (line := output[seen:].rpartition("\n")[2]).endswith(("] ", "? ", ": ")):
                        answer = next((answer for prompt, answer in answers if prompt in line), None)
                        assert answer is not None or line.endswith(": "), f"an unexpected question:\n{output}"
                        if answer is not None:
                            seen = len(output)
                            os.write(terminal, f"{answer() if callable(answer) else answer}\n".encode())
            except OSError:  # the command has ended
                process.wait(30)
            finally:
                process.kill()
                os.close(terminal)
                print(f"$ {command}\n{output}")
        return process.returncode, output.replace("\r", "")


class Site:
    """Use it inside `docker_host`. ``packages`` is the folder with the deb."""

    def __init__(self, flavour, packages):
        self.flavour, self.app = flavour, Host("app1")
        self._mounts = [f"--volume={prepared('site')}:/site:ro", f"--volume={packages}:/packages:ro"]
        if flavour == "mysql":
            self._mounts.append(f"--volume={find_mysqld('8.4').path.resolve().parents[1]}:/opt/mysql:ro")

    def prepare(self):
        if docker("network", "inspect", "site", check=False).returncode:
            docker("network", "create", "--subnet=10.77.0.0/24", "site")
            import_system(prepared("bare.tar"), BARE_IMAGE)
        for image in ("plain", self.flavour, "wiki"):
            if docker("image", "inspect", image, check=False).returncode:
                base, script = _IMAGES[image]
                docker(
                    "run",
                    "--name=build",
                    "--network=none",
                    *self._mounts,
                    base,
                    "sh",
                    "-ec",
                    script,
                    seconds=400,
                )
                docker("commit", "build", image, seconds=120)
                docker("rm", "build")

    def boot(self, **images):
        """As on Debian, a host's own name stands for a loopback address."""

        def boot(name):
            known = ADDRESSES | {name: "127.0.1.1", "tester": "10.77.0.1"}  # or each login awaits the DNS
            names = (f"--add-host={one}{end}:{known[one]}" for one in known for end in (f".{DOMAIN}", ""))
            place = "--network=site", f"--ip={ADDRESSES[name]}", f"--hostname={name}", "--cap-add=NET_ADMIN"
            Machine(images[name], *self._mounts, *place, *names, name=name)

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(boot, images))

    def install_server(self, name, *options):
        """Start an empty server that listens on the network, and has an administrator."""
        host, lines = Host(name), "\n".join(("[mysqld]", "bind_address = 0.0.0.0", *options, ""))
        if self.flavour == "mariadb":
            host.sh("cat >/etc/mysql/mariadb.conf.d/60-site.cnf && systemctl restart mariadb", input=lines)
            host.sh("mariadb", input=_ADMIN)
        else:
            host.sh("cat >/tmp/init.sql && chmod 644 /tmp/init.sql", input=_ADMIN.replace("; ", ";\n"))
            start = "/opt/mysql/bin/mysqld --user=mysql --initialize-insecure --init-file=/tmp/init.sql"
            host.sh(f"cat >>/etc/my.cnf && {start} && systemctl enable --now mysql", input=lines, seconds=120)
        host.await_server()

    def install_cluster(self, master, *replicas):
        """It is asynchronous. On MariaDB it goes by position, and only the master has a binary log."""
        is_mariadb, names = self.flavour == "mariadb", (master, *replicas)

        def install(name):
            own = (
                ["log_bin = binlog"] * (name == master)
                if is_mariadb
                else ["gtid_mode = ON", "enforce_gtid_consistency = ON"]
            )
            self.install_server(name, f"server_id = {ADDRESSES[name].rpartition('.')[2]}", *own)

        with ThreadPoolExecutor(3) as pool:
            list(pool.map(install, names))
        Host(master).sql(
            f"CREATE USER repl IDENTIFIED BY '{REPLICATION_PASSWORD}'",
            "GRANT REPLICATION SLAVE ON *.* TO repl",
        )
        login = (
            f"HOST = '{master}.{DOMAIN}', MASTER_USER = 'repl', MASTER_PASSWORD = '{REPLICATION_PASSWORD}'"
        )
        change = f"CHANGE MASTER TO MASTER_{login}"
        if not is_mariadb:
            options = f"{login.replace('MASTER_', 'SOURCE_')}, SOURCE_AUTO_POSITION = 1, SOURCE_SSL = 1"
            change = f"CHANGE REPLICATION SOURCE TO SOURCE_{options}"
        for name in replicas:
            Host(name).sql(f"{change}{', MASTER_USE_GTID = no' * is_mariadb}", "START REPLICA")

    def install_wiki(self, master):
        Host(master).sql(
            "CREATE DATABASE wiki", "CREATE USER wiki IDENTIFIED BY 'wiki'", "GRANT ALL ON wiki.* TO wiki"
        )
        self.app.sh(
            f"""
            php /usr/share/mediawiki/maintenance/install.php --dbserver {master}.{DOMAIN} \\
                --dbname wiki --dbuser wiki --dbpass wiki --server http://localhost \\
                --scriptpath /mediawiki --confpath /etc/mediawiki --pass a-long-password-2027 Wiki Admin
            echo '$wgRateLimits = [];' >>/etc/mediawiki/LocalSettings.php && touch /confirmed /failed
            cat >/editor && systemd-run --unit=editor sh /editor
            """,
            input=_EDITOR,
            seconds=120,
        )
        if self.flavour == "mysql":  # CLONE copies only InnoDB, as `check` says
            Host(master).sql("ALTER TABLE wiki.searchindex ENGINE = InnoDB")
        self.await_edit()

    def point_wiki_at(self, address):
        self.app.sh(
            f"""sed -i 's/^$wgDBserver = .*/$wgDBserver = "{address}";/' /etc/mediawiki/LocalSettings.php"""
        )
        self.app.sh("systemctl reload apache2")

    def edits(self, outcome):
        return self.app.output(f"cat /{outcome}").splitlines()

    def await_edit(self, seconds=30):
        count = len(self.edits("confirmed"))
        wait_until(
            lambda: len(self.edits("confirmed")) > count + 1, seconds, lambda: self.edits("failed")[-3:]
        )

    def assert_no_edit_is_lost(self):
        confirmed = self.edits("confirmed")
        query = "action=query&list=allpages&aplimit=500&format=json"
        titles, more = set(), {}
        while more is not None:
            after = f"&apcontinue={more['apcontinue']}" if more else ""
            reply = json.loads(self.app.output(f"curl -sf 'localhost/mediawiki/api.php?{query}{after}'"))
            titles |= {page["title"] for page in reply["query"]["allpages"]}
            more = reply.get("continue")
        assert confirmed and not set(confirmed) - titles
