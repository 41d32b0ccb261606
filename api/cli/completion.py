"""``orchestray completion bash|zsh``: prints a script that completes commands and options."""

from __future__ import annotations

import argparse
import re
from collections.abc import Sequence

from api.cli.client.commands import COMMANDS
from api.cli.client.help import BUILT_IN
from api.cli.client.options import OPTION_HELP
from api.cli.main import SUBCOMMANDS
from api.cli.template import TEMPLATES

_SCRIPT = """\
_orchestray() {{
    local word=${{COMP_WORDS[COMP_CWORD]}} choices=
    case ${{COMP_WORDS[COMP_CWORD-1]}} in
        -c|--command) choices="{commands}" ;;
        help) choices="{commands} {subcommands}" ;;
        sandbox) choices="up down status restart" ;;
        raft) choices="status add remove replace recover" ;;
        completion) choices="bash zsh" ;;
        template) choices="{templates}" ;;
        -R|--promotion-rule) choices="prefer neutral prefer_not must_not" ;;
        *) if [ "$COMP_CWORD" = 1 ]; then choices="{subcommands} help -c --version"
           elif [[ $word = -* && ${{COMP_WORDS[1]}} = -* ]]; then choices="{options}"
           elif [[ $word = -* ]]; then
             local verb=
             [[ ${{COMP_WORDS[2]}} = -* ]] || verb=${{COMP_WORDS[2]}}
             choices=$("${{COMP_WORDS[0]}}" "${{COMP_WORDS[1]}}" ${{verb:+"$verb"}} --help 2>&1 |
                 grep -oE -- '--[a-z-]+' | sort -u)
           fi ;;
    esac
    COMPREPLY=($(compgen -W "$choices" -- "$word"))
}}
complete -o default -F _orchestray orchestray"""


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray completion", description='Add to your profile: eval "$(orchestray completion bash)"'
    )
    parser.add_argument("shell", choices=("bash", "zsh"))
    if parser.parse_args(words).shell == "zsh":
        print("autoload -Uz compinit bashcompinit && compinit && bashcompinit")
    options = " ".join(sorted(set(re.findall(r"--[a-z-]+", OPTION_HELP))))
    print(
        _SCRIPT.format(
            commands=" ".join([*COMMANDS, *BUILT_IN]),
            subcommands=" ".join(SUBCOMMANDS),
            templates=" ".join(TEMPLATES),
            options=options,
        )
    )
    return 0
