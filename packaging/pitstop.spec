# Packages the files staged by packaging/build. Nothing is compiled here.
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
Drains, reboots and upgrades Kubernetes nodes, one confirmed step at a time, and shows at every step what will happen,
what is blocking it and what the impact would be. Includes a simulated cluster for practice: pitstop demo.

%install
mkdir -p %{buildroot}
cp -a %{stage}/usr %{buildroot}/
# the zsh completion directory on Fedora, openSUSE and related distributions
mv %{buildroot}/usr/share/zsh/vendor-completions %{buildroot}/usr/share/zsh/site-functions

%files
/usr/bin/*
/usr/share/bash-completion/completions/pitstop
/usr/share/zsh/site-functions/_pitstop
/usr/share/fish/vendor_completions.d/pitstop.fish
/usr/share/man/man1/*
/usr/share/doc/pitstop
