# Packages the files that packaging/build has staged. It compiles nothing.
Name: pitstop
Version: %{its_version}
Release: 1
Summary: %{its_summary}
License: Apache-2.0
%if "%{its_homepage}" != "none"
URL: %{its_homepage}
%endif
AutoReqProv: no
%if "%{its_glibc}" != "none"
Requires: glibc >= %{its_glibc}
%endif
%global debug_package %{nil}
%global __os_install_post %{nil}

%description
Drains, reboots and upgrades Kubernetes nodes, watches rolling updates and
resolves PodDisruptionBudgets that block a drain.
Run pitstop demo to try it on a simulated cluster.

%install
mkdir -p %{buildroot}
cp -a %{stage}/usr %{buildroot}/
# RPM distributions load zsh completions from site-functions.
mv %{buildroot}/usr/share/zsh/vendor-completions %{buildroot}/usr/share/zsh/site-functions

%files
/usr/bin/*
/usr/share/bash-completion/completions/pitstop
/usr/share/zsh/site-functions/_pitstop
/usr/share/fish/vendor_completions.d/pitstop.fish
/usr/share/man/man1/*
/usr/share/doc/pitstop
