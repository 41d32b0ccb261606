"""Keys for features that orchestray does not support. They are accepted so that orchestrator's files load."""

from __future__ import annotations

from dataclasses import dataclass

from services.config.addresses import check_listen_address
from services.config.integration_keys import ProxyKeys
from services.config.keys import UNSUPPORTED, key
from services.config.kinds import FLAG, NATURAL, PATH, SIGNED_POSITIVE, TEXT, TEXTS, CheckedText, WholeNumber

_ANY = WholeNumber(-(2**31))
_INT64 = WholeNumber(-(2**63), 2**63 - 1)


@dataclass(frozen=True, slots=True, kw_only=True, repr=False, eq=False, init=False)
class UnsupportedKeys(ProxyKeys):
    """Keys for Graphite, Pseudo-GTID and host agents."""

    GraphiteAddr: str = key(TEXT, "", "address of the Graphite server", never=UNSUPPORTED, group="Graphite")
    GraphitePath: str = key(TEXT, "", "prefix of metric names", never=UNSUPPORTED)
    GraphiteConvertHostnameDotsToUnderscores: bool = key(
        FLAG, True, "replace the dots in the host name in `GraphitePath`", never=UNSUPPORTED
    )
    GraphitePollSeconds: int = key(_ANY, 60, "interval for sending metrics", never=UNSUPPORTED)

    AutoPseudoGTID: bool = key(
        FLAG, False, "write Pseudo-GTID entries", never=UNSUPPORTED, group="Pseudo-GTID"
    )
    PseudoGTIDPattern: str = key(TEXT, "", "text or pattern that identifies an entry", never=UNSUPPORTED)
    PseudoGTIDPatternIsFixedSubstring: bool = key(FLAG, False, "the pattern is plain text", never=UNSUPPORTED)
    PseudoGTIDMonotonicHint: str = key(TEXT, "", "text that marks ascending entries", never=UNSUPPORTED)
    BinlogEventsChunkSize: int = key(
        SIGNED_POSITIVE, 10_000, "binary log events to read at a time", never=UNSUPPORTED
    )
    SkipBinlogEventsContaining: tuple[str, ...] = key(
        TEXTS, (), "skip events that contain these strings", never=UNSUPPORTED
    )

    ServeAgentsHttp: bool = key(FLAG, False, restart=True, never=UNSUPPORTED, group="Host agents")
    AgentsServerPort: str = key(CheckedText(check_listen_address), ":3001", restart=True, never=UNSUPPORTED)
    AgentsUseSSL: bool = key(FLAG, False, restart=True, never=UNSUPPORTED)
    AgentsUseMutualTLS: bool = key(FLAG, False, restart=True, never=UNSUPPORTED)
    AgentSSLSkipVerify: bool = key(FLAG, False, restart=True, never=UNSUPPORTED)
    AgentSSLPrivateKeyFile: str = key(PATH, "", restart=True, never=UNSUPPORTED)
    AgentSSLCertFile: str = key(PATH, "", restart=True, never=UNSUPPORTED)
    AgentSSLCAFile: str = key(PATH, "", restart=True, never=UNSUPPORTED)
    AgentSSLValidOUs: tuple[str, ...] = key(TEXTS, (), restart=True, never=UNSUPPORTED)
    AgentPollMinutes: int = key(NATURAL, 60, never=UNSUPPORTED)
    UnseenAgentForgetHours: int = key(NATURAL, 6, never=UNSUPPORTED)
    StaleSeedFailMinutes: int = key(NATURAL, 60, never=UNSUPPORTED)
    SeedAcceptableBytesDiff: int = key(_INT64, 8192, never=UNSUPPORTED)
    SeedWaitSecondsBeforeSend: int = key(_INT64, 2, never=UNSUPPORTED)
