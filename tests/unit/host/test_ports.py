import subprocess
import sys

from services.host import ports


def test_a_port_reserved_by_another_process_is_not_handed_out(monkeypatch):
    program = "from services.host.ports import free_port; print(free_port(), flush=True); input()"
    with subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as other:
        taken = int(other.stdout.readline())
        draws, draw = [taken], ports._RANDOM.randint
        monkeypatch.setattr(ports._RANDOM, "randint", lambda *ends: draws.pop() if draws else draw(*ends))
        assert ports.is_free(taken)
        assert ports.free_port() != taken
        other.communicate(b"\n", timeout=10)
