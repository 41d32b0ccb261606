# The tree is complete: rpm must not strip its binaries, compile its modules or rewrite their first lines.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: orchestray
Version: @VERSION@
Release: 1
Summary: High availability for MySQL and MariaDB
# rpmbuild requires this field.
License: Unspecified
# The bundled libraries must not be offered to other packages.
AutoReqProv: no
Requires: libc.so.6(GLIBC_@GLIBC@)(64bit), libgcc_s.so.1()(64bit), libstdc++.so.6()(64bit)
Requires(pre): /usr/sbin/useradd, /usr/sbin/groupadd

%description
orchestray discovers replication topologies, detects failures and recovers
from them. This package includes its own Python.

%install
mkdir -p "%{buildroot}"
cp -al "%{tree}/." "%{buildroot}"

%files
%defattr(-,root,root,-)
/opt/orchestray
/usr/bin/orchestray
/usr/lib/systemd/system/orchestray.service

@SCRIPTS@
