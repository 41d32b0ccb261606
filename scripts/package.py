"""Build a deb and an rpm with Python from conda-forge and the dependencies of constraints.txt.

The build needs micromamba, objdump, and dpkg-deb or rpmbuild, but not root. It prints the packages' paths.
"""

from __future__ import annotations

import argparse
import fcntl
import hashlib
import json
import os
import platform
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FILES = ROOT / "scripts" / "package_files"

PYTHON = "3.14"
GLIBC = (2, 28)
"""The oldest supported C library: that of RHEL 8. Wheels are chosen for it, and every binary is checked."""
GLIBCXX = (3, 4, 25)
"""The version of RHEL 8's C++ library."""
PREFIX = Path("/opt/orchestray/python")
STDLIB = Path(f"lib/python{PYTHON}")
INTERPRETER = Path(f"bin/python{PYTHON}")
COMMANDS = ("orchestray", "orchestrator", "ray")

HOST_LIBRARY = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s|stdc\+\+)|ld-linux-x86-64)\.so\.\d")
UNUSED_STDLIB = (
    *("site-packages", "config-*", "ensurepip", "idlelib", "test", "tkinter", "turtle*", "curses"),
    *("__pycache__", "_tkinter.*", "_curses*", "readline.*", "_test*"),
)
CA_BUNDLES = {
    "deb": "/etc/ssl/certs/ca-certificates.crt",
    "rpm": "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
}
TOOLS = {
    "micromamba": "install it as https://mamba.readthedocs.io describes",
    "objdump": "install the package binutils",
    "dpkg-deb": "install the package dpkg, or pass --format rpm",
    "rpmbuild": "install the package rpm (on RHEL, rpm-build), or pass --format deb",
}
DEB_SCRIPTS = {
    "preinst": "case $1 in install | upgrade) before_unpacking ;; esac",
    # dpkg also runs it when it rolls back a failed upgrade.
    "postinst": "after_unpacking",
    "prerm": "case $1 in remove) before_removal ;; esac",
    "postrm": "case $1 in remove) after_removal ;; purge) purge ;; abort-*) start_stopped_units ;; esac",
}
RPM_SCRIPTS = {
    "pre": "before_unpacking",
    # Not %post: the files of the previous version are removed only after that.
    "posttrans": "after_unpacking",
    "preun": 'if [ "$1" = 0 ]; then before_removal; fi',
    "postun": 'if [ "$1" = 0 ]; then after_removal; fi',
}


class BuildError(Exception):
    """The build cannot continue. The message gives the cause and the fix."""


def say(message: str) -> None:
    print(f"package: {message}", file=sys.stderr, flush=True)


def run(*words: str | Path, seconds: int = 900, **environment: str) -> str:
    """Run a program with additional environment variables, and return its output."""
    command = list(map(str, words))
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    variables = inherited | {"LC_ALL": "C.UTF-8", "PYTHONDONTWRITEBYTECODE": "1"} | environment
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=seconds, env=variables, check=False
        )
    except subprocess.TimeoutExpired:
        raise BuildError(f"{' '.join(command[:5])} did not finish in {seconds} s: try again") from None
    if done.returncode != 0:
        raise BuildError(f"{' '.join(command[:5])} failed:\n{(done.stdout + done.stderr)[-3000:]}")
    return done.stdout


def require(tool: str) -> None:
    if shutil.which(tool) is None:
        raise BuildError(f"{tool} is missing: {TOOLS[tool]}")


def write(file: Path, text: str, mode: int = 0o644) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    file.chmod(mode)


def link(path: Path, target: str | Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(target)


def regular_files(folder: Path) -> list[Path]:
    return sorted(path for path in folder.rglob("*") if path.is_file() and not path.is_symlink())


def dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))


def release() -> str:
    return str(runpy.run_path(str(ROOT / "services" / "version.py"))["RELEASE"])


def pip(runtime: Path, *words: str | Path) -> None:
    """Run pip with the bundled Python. pip itself stays outside the package."""
    python = runtime / "conda" / INTERPRETER
    run(python, "-s", "-m", "pip", "--disable-pip-version-check", *words, PYTHONPATH=str(runtime / "pip"))


def needed_libraries(binary: Path) -> list[str]:
    return re.findall(r"(?m)^\s+NEEDED\s+(\S+)$", run("objdump", "-p", binary, seconds=60))


def copy_python(conda: Path, python: Path) -> None:
    """Copy the interpreter, its standard library, the libraries that they link to, and their licences."""
    shutil.copytree(conda / STDLIB, python / STDLIB, ignore=shutil.ignore_patterns(*UNUSED_STDLIB))
    for name in (INTERPRETER, "ssl/openssl.cnf"):
        (python / name).parent.mkdir()
        shutil.copy(conda / name, python / name)
    binaries = [python / INTERPRETER, *python.rglob("*.so")]
    while binaries:
        for name in needed_libraries(binaries.pop()):
            if not HOST_LIBRARY.fullmatch(name) and not (python / "lib" / name).exists():
                binaries.append(Path(shutil.copy(conda / "lib" / name, python / "lib" / name)))
    listed = []
    for record in sorted((conda / "conda-meta").glob("*.json")):
        package = json.loads(record.read_text())
        if any((python / name).is_file() for name in package["files"]):
            listed.append(f"{package['name']} {package['version']}: {package['license']}\n")
            licences = Path(package["extracted_package_dir"], "info", "licenses")
            if licences.is_dir():  # SQLite is in the public domain, and has none
                shutil.copytree(licences, python / "licenses" / package["name"])
    rest = f"\nEach Python package has its licence in its .dist-info folder, in ../{STDLIB}/site-packages.\n"
    write(python / "licenses" / "README", "".join(listed) + rest)
    link(python / "bin" / "python3", INTERPRETER.name)
    link(python / "share" / "zoneinfo", "/usr/share/zoneinfo")
    link(python / "ssl" / "certs", "/etc/ssl/certs")
    # As in a virtual environment, packages in a user's ~/.local must not replace the tested ones.
    write(python / "pyvenv.cfg", "include-system-site-packages = false\n")


def check_binaries(python: Path) -> None:
    """Fail if a binary needs a library that a supported host may lack."""
    files = regular_files(python)
    bundled = {file.name for file in files}
    for file in files:
        with file.open("rb") as content:
            if content.read(4) != b"\x7fELF":
                continue
        needs = [
            name
            for name in needed_libraries(file)
            if name not in bundled and not HOST_LIBRARY.fullmatch(name)
        ]
        references = run("objdump", "-p", file, seconds=60).partition("Version References:")[2]
        for library, version in re.findall(r"\b(GLIBC|GLIBCXX)_([\d.]+)", references):
            if tuple(map(int, version.split("."))) > (GLIBC if library == "GLIBC" else GLIBCXX):
                needs.append(f"{library}_{version}")
        if needs:
            raise BuildError(
                f"{file.relative_to(python)} needs {', '.join(needs)}, which a host with glibc "
                f"{dotted(GLIBC)} may lack: pin another version of it, or raise the limits in {__file__}"
            )


def install_wheels(runtime: Path, python: Path, *requirements: str | Path) -> None:
    """Install wheels into ``python``, without their commands, which would name the build folder."""
    options = ("--no-index", "--no-compile", "--ignore-installed", "--no-warn-script-location")
    scratch = runtime / "installed"
    shutil.rmtree(scratch, ignore_errors=True)
    pip(runtime, "install", *options, "--target", scratch, *requirements)
    shutil.rmtree(scratch / "bin")
    shutil.rmtree(scratch / "ray" / "jars", ignore_errors=True)  # only for workers written in Java
    # Without compiled files, the service's user would compile every module at each start. Hashes, unlike
    # timestamps, remain valid whichever times the package manager gives the files.
    compile_all(runtime, scratch, PREFIX / STDLIB / "site-packages")
    shutil.copytree(scratch, python / STDLIB / "site-packages", dirs_exist_ok=True, copy_function=os.link)
    shutil.rmtree(scratch)


def compile_all(runtime: Path, folder: Path, installed: Path) -> None:
    options = ("-q", "-j0", "--invalidation-mode=checked-hash")
    run(runtime / "conda" / INTERPRETER, "-IB", "-m", "compileall", *options, "-d", installed, folder)


def build_wheel(runtime: Path, folder: Path) -> Path:
    offline = ("--no-index", "--find-links", runtime / "wheels")
    pip(runtime, "wheel", "--no-deps", *offline, "--wheel-dir", folder, ROOT)
    return next(folder.glob("orchestray-*.whl"))


def runtime_digest() -> str:
    """Return a digest of everything that decides the content of the runtime."""
    project = re.sub(r"(?m)^version = .*$", "", (ROOT / "pyproject.toml").read_text())
    inputs = (project, (ROOT / "constraints.txt").read_text(), Path(__file__).read_text())
    return hashlib.sha256("".join(inputs).encode()).hexdigest()


def build_runtime(runtime: Path) -> None:
    """Download Python and the dependencies, and install them in ``runtime``/python."""
    require("micromamba")
    require("objdump")
    say("downloading Python and the dependencies (about a minute)")
    shutil.rmtree(runtime, ignore_errors=True)
    conda, python, wheels = runtime / "conda", runtime / "python", runtime / "wheels"
    run(
        *("micromamba", "create", "--yes", "--quiet", "--root-prefix", runtime / "mamba", "--prefix", conda),
        *("--override-channels", "--channel", "conda-forge", "--always-copy", "--relocate-prefix", PREFIX),
        *(f"python={PYTHON}", "pip"),
    )
    shutil.copytree(conda / STDLIB / "site-packages" / "pip", runtime / "pip" / "pip")
    copy_python(conda, python)
    shutil.rmtree(runtime / "mamba")
    compile_all(runtime, python / STDLIB, PREFIX / STDLIB)

    tags = ["manylinux1", "manylinux2010", "manylinux2014"]
    tags += [f"manylinux_2_{minor}" for minor in range(GLIBC[1], 4, -1)]
    pinned = ("--constraint", str(ROOT / "constraints.txt"))
    platforms = (f"--platform={tag}_x86_64" for tag in tags)
    download = ("download", "--only-binary=:all:", *platforms, *pinned, "--dest", str(wheels))
    pip(runtime, *download, f"{ROOT}[zookeeper]", "hatchling")
    wheel = build_wheel(runtime, runtime / "own")
    install_wheels(runtime, python, *pinned, "--find-links", wheels, f"{wheel}[zookeeper]")
    # orchestray itself is added by each build, so that --quick can reuse the rest.
    for path in (python / STDLIB / "site-packages").glob("orchestray*"):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    check_binaries(python)
    write(runtime / "digest", runtime_digest())


def write_command(file: Path, site_packages: Path) -> None:
    """Write the launcher of the entry point that has the file's name."""
    entry_points = "".join(path.read_text() for path in site_packages.glob("*.dist-info/entry_points.txt"))
    module, function = re.findall(rf"(?m)^{file.name} *= *([\w.]+):(\w+)$", entry_points)[0]
    body = f'if __name__ == "__main__":\n    sys.exit({function}())\n'
    write(file, f"#!{PREFIX}/bin/python3 -I\nimport sys\n\nfrom {module} import {function}\n\n{body}", 0o755)


def build_tree(runtime: Path, work: Path) -> Path:
    """Return a folder with the files that both packages install."""
    tree = work / "tree"
    python = tree / PREFIX.relative_to("/")
    shutil.copytree(runtime / "python", python, symlinks=True, copy_function=os.link)
    wheel = build_wheel(runtime, work)
    if not wheel.name.startswith(f"orchestray-{release()}-"):
        raise BuildError("pyproject.toml and services/version.py have different versions: make them equal")
    install_wheels(runtime, python, "--no-deps", "--find-links", work, "orchestray")
    for name in COMMANDS:
        write_command(python.parent / "bin" / name, python / STDLIB / "site-packages")
    link(tree / "usr/bin/orchestray", PREFIX.parent / "bin" / "orchestray")
    unit = (ROOT / "deploy/systemd/orchestray.service").read_text()
    write(tree / "usr/lib/systemd/system/orchestray.service", unit)
    for path in (tree, *tree.rglob("*")):
        if not path.is_symlink():
            path.chmod(0o755 if path.stat().st_mode & 0o100 else 0o644)
    return tree


def filled(name: str, **values: object) -> str:
    """Return a file of package_files, with each @NAME@ replaced by its value."""
    values |= {"version": release(), "glibc": dotted(GLIBC)}
    return re.sub(r"@([A-Z]+)@", lambda match: str(values[match[1].lower()]), (FILES / name).read_text())


def maintainer_script(call: str) -> str:
    return f"{(FILES / 'lifecycle.sh').read_text()}\n{call}\n"


def build_deb(tree: Path, quick: bool) -> Path:
    files = regular_files(tree)
    size = sum(file.stat().st_size for file in files) // 1024
    sums = (f"{hashlib.md5(file.read_bytes()).hexdigest()}  {file.relative_to(tree)}\n" for file in files)
    control = tree / "DEBIAN"
    write(control / "md5sums", "".join(sums))
    write(control / "control", filled("control", size=size))
    for name, call in DEB_SCRIPTS.items():
        write(control / name, f"#!/bin/sh\n{maintainer_script(call)}", 0o755)
    package = tree.parent / f"orchestray_{release()}_amd64.deb"
    compression = ("-Zgzip", "-z1") if quick else ("-Zxz", "-z6")
    run("dpkg-deb", "--root-owner-group", *compression, "--build", tree, package, seconds=1800)
    shutil.rmtree(control)
    return package


def build_rpm(tree: Path, quick: bool) -> Path:
    work = tree.parent / "rpm"
    scripts = (f"%{name}\n{maintainer_script(call).replace('%', '%%')}" for name, call in RPM_SCRIPTS.items())
    write(work / "orchestray.spec", filled("orchestray.spec", scripts="\n".join(scripts)))
    macros = {"_topdir": work, "tree": tree, "_binary_payload": "w1.gzdio" if quick else "w6T0.xzdio"}
    macros["_dbpath"] = work / "database"  # rpmbuild would otherwise create one in the home folder
    definitions = (f"--define={name} {value}" for name, value in macros.items())
    run("rpmbuild", "-bb", "--target=x86_64", *definitions, work / "orchestray.spec", seconds=1800)
    return next(work.glob("RPMS/*/*.rpm"))


def build(formats: list[str], output: Path, quick: bool) -> None:
    if (platform.system(), platform.machine()) != ("Linux", "x86_64"):
        raise BuildError("packages can be built on Linux for x86-64 only: elsewhere, install the wheel")
    builders = {"deb": ("dpkg-deb", build_deb), "rpm": ("rpmbuild", build_rpm)}
    for name in formats:
        require(builders[name][0])
    cache = Path(
        os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "orchestray", "package"
    ).resolve()
    runtime, work = cache / "runtime", cache / "work"
    output.mkdir(parents=True, exist_ok=True)
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say(f"waiting for another build in {cache}")
            fcntl.flock(lock, fcntl.LOCK_EX)  # each step of that build has a timeout
        digest = runtime / "digest"
        if not (quick and digest.exists() and digest.read_text() == runtime_digest()):
            build_runtime(runtime)
        shutil.rmtree(work, ignore_errors=True)  # left by a killed build
        try:
            tree = build_tree(runtime, work)
            for name in formats:
                say(f"building the {name}")
                # The bundled OpenSSL looks for CAs in its own prefix, and must trust those of the host.
                link(tree / PREFIX.relative_to("/") / "ssl" / "cert.pem", CA_BUNDLES[name])
                package = builders[name][1](tree, quick)
                partial = Path(shutil.move(package, output / f".{package.name}"))
                print(partial.replace(output / package.name), flush=True)
        finally:
            shutil.rmtree(work, ignore_errors=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/package", description=__doc__)
    parser.add_argument("--format", choices=CA_BUNDLES, help="build only this format")
    parser.add_argument("--output", type=Path, default=ROOT / "dist", metavar="FOLDER", help="default: dist")
    parser.add_argument(
        "--quick", action="store_true", help="reuse the last build's Python and dependencies; compress less"
    )
    arguments = parser.parse_args()
    os.umask(0o022)
    try:
        build([arguments.format] if arguments.format else list(CA_BUNDLES), arguments.output, arguments.quick)
    except BuildError as error:
        say(str(error))
        return 1
    except OSError as error:
        say(f"{error}: check the path, its permissions and the free disk space")
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
