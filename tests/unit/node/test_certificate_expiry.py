import time

import pytest

from services.config import Settings
from services.inspection.certificates import expiring_certificates, expiry_times
from tests.support.hosts.certificates import Authority


@pytest.mark.parametrize(("days", "is_reported"), [(31, False), (29, True)])
def test_a_certificate_is_reported_30_days_before_it_expires(tmp_path, days, is_reported):
    authority = Authority(tmp_path)
    authority.days = days
    settings = Settings(SSLCertFile=str(authority.files("n1").certificate))
    assert expiry_times(settings)["SSLCertFile"] == pytest.approx(time.time() + days * 86_400, abs=60)
    assert [warning.partition(":")[0] for warning in expiring_certificates(settings)] == [
        "SSLCertFile"
    ] * is_reported

    authority.days = 90
    authority.files("n1")
    assert not list(expiring_certificates(settings))
