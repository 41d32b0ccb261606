"""What happens to a site in its first month. After each event, `show` must agree with the wiki."""

from __future__ import annotations

import json
import re
import shlex

from tests.integration.deployment.containers import docker, documented_blocks
from tests.integration.first_month.site import ADMIN_PASSWORD, DOMAIN, REPLICATION_PASSWORD, Host
from tests.support.waiting import wait_until

_PAGE = "start/setup.md"
_VIA = "--via 'ssh root@{host}'"
_FOLDER = "/etc/orchestray"


class Month:
    """The DBA works on db2, which is also a node."""

    def __init__(self, site):
        self.site, self.desk = site, Host("db2")
        self.servers = ["db1", "db2"] if site.flavour == "mariadb" else ["db1", "db2", "db3"]
        self.nodes = ["db1", "db2", "orc3" if site.flavour == "mariadb" else "db3"]
        self.answers = (
            ("Administrator's user", "dba"),
            ("Password of dba", ADMIN_PASSWORD),
            ("Log in there", "y"),
            ("continue or block", "continue"),
            ("Password of the replication account", REPLICATION_PASSWORD),
            ("Is it certain that no application", "y"),
            ("Carry out this plan", "y"),
            ("restart it now", self._move_the_wiki),
        )

    def _move_the_wiki(self):
        self.site.point_wiki_at("127.0.0.1")
        self.site.await_edit()
        return "y"

    def type(self, command, expected=0):
        status, output = self.desk.type(command, self.answers)
        assert status == expected, output
        assert ADMIN_PASSWORD not in output and REPLICATION_PASSWORD not in output
        return output

    def setup(self, flags="", expected=0):
        return self.type(f"orchestray setup db1.{DOMAIN} {_VIA} {flags}", expected)

    def show(self):
        return self.desk.sh("orchestray show", check=False)

    def master(self, alias="shop"):
        return (
            self.desk.output(f"orchestray -c which-cluster-master -a {alias}")
            .partition(".")[0]
            .partition(":")[0]
        )

    def await_finding(self, text, seconds):
        def shown():
            return self.desk.sh("orchestray show shop", check=False).stdout

        wait_until(lambda: text in shown(), seconds, shown)

    def assert_well(self, seconds=60):
        details = "orchestray show shop; orchestray show"
        wait_until(
            lambda: not self.show().returncode, seconds, lambda: self.desk.sh(details, check=False).stdout
        )
        self.site.await_edit()
        self.site.assert_no_edit_is_lost()

    def begin(self):
        site = self.site
        site.prepare()
        site.boot(
            **dict.fromkeys(self.nodes, "plain") | dict.fromkeys(self.servers, site.flavour), app1="wiki"
        )
        site.install_cluster(*self.servers)
        site.install_wiki("db1")

    def reach_production(self):
        commands = documented_blocks(_PAGE, "Run it")[0].replace("\\\n", "").splitlines()
        install, setup, *checks = commands
        assert len(commands) <= 5
        for name in self.nodes:
            Host(name).sh(f"cd /packages && {install.partition('#')[0]} --yes", seconds=300)
        output = self.type(setup.replace("orc1,orc2,orc3", ",".join(self.nodes)).replace("app1,app2", "app1"))
        assert "Password of the replication" not in output.partition("Carry out this plan")[2]
        assert "would take over" in output and f"db1.{DOMAIN}:3306 would take over" not in output
        self._move_the_wiki()
        for command in checks:
            self.type(command)
        assert f"db1.{DOMAIN}:3306" in self.desk.output("orchestray -c all-instances")
        self.assert_well()

    def repeat_setup(self):
        """A program runs it this time, and finds nothing to change."""
        self.desk.sh("cat >/root/admin.cnf", input=f"[client]\nuser = dba\npassword = {ADMIN_PASSWORD}\n")
        command = f"orchestray setup db1.{DOMAIN} {_VIA} --admin-file /root/admin.cnf --yes --json"
        result = json.loads(self.desk.output(command, 300))
        assert result == {"ClusterAlias": "shop", "Changed": [], "Left": [], "Error": ""}
        files = f"cd {_FOLDER} && sha256sum orchestray.conf.json secrets.env node.pem ca.pem"
        assert len({Host(name).output(files) for name in self.nodes}) == 1
        assert not self.site.app.succeeds(f"test -e {_FOLDER}") and not Host("db1").succeeds(
            f"test -e {_FOLDER}/ca.key"
        )

    def cut_power(self):
        """The master's host is a node too."""
        assert self.master() == "db1"
        docker("kill", "db1")
        self.site.await_edit(60)
        assert self.show().returncode and self.master() != "db1"
        docker("start", "db1")
        self.type("orchestray -c ack-cluster-recoveries -a shop -r 'power cut'")
        if self.site.flavour == "mariadb":  # the wiki has a MyISAM table, so `show` advises a rebuild
            self.await_finding("UnverifiedTables", 120)
            self.await_finding("would take over", 60)  # it acknowledges again
            advised = re.search(
                "`(orchestray -c rebuild .+?)`", self.desk.sh("orchestray show shop", check=False).stdout
            )
            self.type(f"{advised[1]} --wait")
            self.site.app.sh("systemctl kill --signal STOP editor")  # checksums need an idle table
            checksum = "CHECKSUM TABLE wiki.searchindex"
            wait_until(lambda: len({Host(name).sql(checksum) for name in self.servers}) == 1, 30)
            self.site.app.sh("systemctl kill --signal CONT editor")
        self.assert_well(120)

    def cut_off_the_proxy(self):
        rule = "tcp dport {3000, 3307} ip daddr != 127.0.0.1 drop"
        rules = f"table inet cut {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}"
        self.site.app.sh(f"nft {shlex.quote(rules)}")
        self.await_finding("stopped asking", 40)
        self.desk.sh("orchestray -c api -path reelect")
        self.await_finding("stopped asking", 20)
        assert "--force" in self.type("orchestray -c graceful-master-takeover-auto -a shop", 1)
        self.site.await_edit()
        self.site.app.sh("nft delete table inet cut")
        self.assert_well()

    def patch(self):
        """Like a package with a socket unit, the command restarts each server more than once."""
        restart = f"systemctl restart {self.site.flavour}"
        failed = len(self.site.edits("failed"))
        output = self.type(
            f"orchestray rolling-restart shop --command 'ssh root@{{host}} \"{restart}; sleep 2; {restart}\"'"
        )
        assert "The longest pause of writes that the job saw: 0." in output
        assert len(self.site.edits("failed")) <= failed + 1  # an edit that is under way fails in the takeover
        self.assert_well()

    def add_server(self):
        self.site.boot(db4=self.site.flavour)
        self.site.install_server("db4")
        self.setup(f"--add-server db4.{DOMAIN}")
        self.assert_well()
        assert Host("db4").sql("SELECT @@read_only FROM wiki.page LIMIT 1") == ((1,),)
        assert f"db4.{DOMAIN}:3306" in self.site.app.output("cat /etc/haproxy/haproxy.cfg")

    def add_cluster(self):
        self.site.boot(crm1=self.site.flavour, crm2=self.site.flavour)
        self.site.install_cluster("crm1", "crm2")
        self.type(f"orchestray setup crm1.{DOMAIN} --alias crm {_VIA}")
        routes = self.site.app.output("grep -A1 '^listen .*-writer' /etc/haproxy/haproxy.cfg")
        assert " ".join(routes.split()) == "listen shop-writer bind :3306 -- listen crm-writer bind :3316"
        self.type("orchestray check --strict")
        self.assert_well()

    def replace_server_of_pair(self):
        """Its disk is lost, so the pair is a single server meanwhile."""
        docker("rm", "--force", "crm2")
        self.type(f"orchestray -c forget -i crm2.{DOMAIN}:3306")
        self.site.boot(crm2=self.site.flavour)
        self.site.install_server("crm2")
        self.type(f"orchestray setup crm1.{DOMAIN} {_VIA} --add-server crm2.{DOMAIN}")
        self.assert_well()

    def refuse_harm_to_the_proxy(self):
        routes = self.site.app.output("cat /etc/haproxy/haproxy.cfg")
        self.site.app.sh("systemd-run --unit=other socat TCP-LISTEN:3339 STDOUT")
        command = f"orchestray setup crm1.{DOMAIN} {_VIA} --port"
        assert "another program listens on the port 3339" in self.type(f"{command} 3336", 1)
        self.site.app.sh("sed -i 's/^listen crm-writer/listen hr-writer/' /etc/haproxy/haproxy.cfg")
        assert "would lose the routes of hr" in self.type(f"{command} 3316", 1)
        self.site.app.sh("sed -i 's/^listen hr-writer/listen crm-writer/' /etc/haproxy/haproxy.cfg")
        assert self.site.app.output("cat /etc/haproxy/haproxy.cfg") == routes

    def rotate_passwords(self):
        def secrets():
            return dict(
                line.split("=", 1) for line in Host("db1").output(f"cat {_FOLDER}/secrets.env").splitlines()
            )

        before = secrets()
        self.type(f"orchestray -c rebuild -i db4.{DOMAIN}:3306 --confirm")  # the rotation must wait for it
        assert "still have the old password" in self.setup("--rotate-passwords", 3)
        self.assert_well()
        assert "a rotation is unfinished" in self.type("orchestray check --strict", 1)
        self.type(f"orchestray setup crm1.{DOMAIN} {_VIA}")
        after = secrets()
        assert not [name for name in after if name.endswith(("_OLD", "_NEXT", "_OLD_PASSWORD"))]
        for name in ("ORCHESTRAY_PASSWORD", "ORCHESTRAY_REPLICATION_PASSWORD_SHOP"):
            assert after[name] != before.get(name)
        self.type("orchestray -c graceful-master-takeover-auto -a shop")
        self.assert_well()

    def replace_node(self):
        """The old node is dead."""
        gone = self.nodes.pop()
        Host(gone).sh("systemctl disable --now orchestray")
        self.site.boot(orc4="plain")
        Host("orc4").sh("apt-get install --yes /packages/orchestray_*.deb", seconds=300)
        self.nodes.append("orc4")
        self.setup(f"--nodes {','.join(self.nodes)}")
        members = json.loads(self.desk.output("orchestray raft status --json"))["Members"]
        assert [row["Address"].partition(":")[0] for row in members] == self.nodes
        status, output = Host(gone).type(f"orchestray setup db1.{DOMAIN} {_VIA}", self.answers)
        assert status == 1 and "is none of the running nodes" in output and "Nothing was changed" in output
        self.assert_well()

    def replace_authority(self):
        old = self.desk.output(f"cat {_FOLDER}/ca.pem && rm {_FOLDER}/ca.key")
        assert "no certificate from the current CA" in self.setup("--new-ca", 3)
        self.type(f"orchestray setup crm1.{DOMAIN} {_VIA}")
        new = Host("orc4").output(f"cat {_FOLDER}/ca.pem")
        assert old not in new and new.count("BEGIN CERTIFICATE") == 1
        self.type("orchestray check --strict")
        self.assert_well()
