"""Builds the configured key-value store clients and the webhook policy."""

from __future__ import annotations

import os

from services.config import Settings
from services.integrations.proxies.proxysql_settings import uses_proxysql
from services.integrations.publish.consul import Consul, MultiDataCenterConsul
from services.integrations.publish.etcd import Etcd
from services.integrations.publish.key_values import KeyValueStore, StoreTls
from services.integrations.publish.webhooks import WebhookPolicy
from services.integrations.publish.zookeeper import ZooKeeper


def publishes_masters(settings: Settings) -> bool:
    return (
        bool(settings.ConsulAddress or settings.EtcdAddress or settings.ZkAddress)
        and not settings.ObserveOnly
    )


def routes_reads(settings: Settings) -> bool:
    return uses_proxysql(settings) or bool(settings.HAProxyAgentAddress) or settings.PublishReaders


def key_value_stores(settings: Settings) -> list[KeyValueStore]:
    """Create a client for each configured key-value store, without connecting to it."""
    stores: list[KeyValueStore] = []
    if settings.ObserveOnly:
        return stores
    if settings.ConsulAddress:
        url = _with_scheme(settings.ConsulAddress, settings.ConsulScheme)
        token = settings.ConsulAclToken.reveal() or os.environ.get("CONSUL_HTTP_TOKEN", "")
        tls = _tls(settings, "Consul")
        stores.append(Consul(url, token, tls=tls))
        if settings.ConsulCrossDataCenterDistribution:
            stores.append(MultiDataCenterConsul(url, token, tls))
    if settings.EtcdAddress:
        scheme = "https" if settings.EtcdSSLCAFile or settings.EtcdSSLCertFile else "http"
        urls = [_with_scheme(url.strip(), scheme) for url in settings.EtcdAddress.split(",") if url.strip()]
        stores.append(Etcd(urls, settings.EtcdUser, settings.EtcdPassword.reveal(), _tls(settings, "Etcd")))
    if settings.ZkAddress:
        stores.append(ZooKeeper(settings.ZkAddress, settings.ZkUser, settings.ZkPassword.reveal()))
    return stores


def _with_scheme(address: str, scheme: str) -> str:
    return address if "://" in address else f"{scheme}://{address}"


def _tls(settings: Settings, store: str) -> StoreTls:
    keys = [f"{store}SSL{file}File" for file in ("CA", "Cert", "PrivateKey")]
    return StoreTls(", ".join(keys), *(getattr(settings, key) for key in keys))


def webhook_policy(settings: Settings) -> WebhookPolicy:
    if settings.ObserveOnly:
        return WebhookPolicy()
    return WebhookPolicy(
        addresses={
            "WebhookURL": settings.WebhookURL.reveal(),
            "SlackWebhookURL": settings.SlackWebhookURL.reveal(),
            "TeamsWebhookURL": settings.TeamsWebhookURL.reveal(),
            "PagerDutyURL": settings.PagerDutyURL,
        },
        secret=settings.WebhookSecret.reveal(),
        pagerduty_key=settings.PagerDutyRoutingKey.reveal(),
        retry_seconds=float(settings.WebhookRetrySeconds),
    )
