//! Tests the host commands that an upgrade uses, through a real SSH server: package queries on various
//! distributions and detached systemd units.

use super::systems::StubHost;
use super::test_node;
use pitstop::domain::health::upgrade::{HostSoftware, IdRange, PackageManager};
use pitstop::domain::run::kinds::Kind;
use pitstop_testkit::require;
use pitstop_testkit::rows::permit;

/// Returns the software inventory of a host with the given package manager, query stub and repository source.
async fn query_software(program: &str, query: (&str, &str), source: &str) -> HostSoftware {
    let ls = format!("echo {program}; echo 'ls: no such file' >&2; exit 2");
    let grep = format!("case \"$1\" in -rsE) echo '{source}' ;; *) exit 1 ;; esac");
    let df = "printf 'Filesystem 1024-blocks Used Available Capacity Mounted\\n/dev/a 9 9 524288 9%% /\\n'";
    let programs = [("ls", ls.as_str()), query, ("grep", &grep), ("df", df), ("stat", "echo cgroup2fs")];
    StubHost::new(&programs).server.hosts().fetch_software(&test_node()).await.expect("software")
}

#[tokio::test]
async fn reads_packages_from_each_package_manager() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    // The format string must arrive intact, even though intermediate shells could expand `$`.
    let dpkg = r#"[ "$3" = '${Package} ${Version} ${db:Status-Abbrev}\n' ] && printf 'kubeadm 1.35.5-1.1 hi \nkubelet 1.35.5-1.1 ii \n'; exit 1"#;
    let deb = "/etc/apt/sources.list.d/k.list:deb https://pkgs.k8s.io/core:/stable:/v1.35/deb/ /";
    let debian = query_software("/usr/bin/apt-get", ("dpkg-query", dpkg), deb).await;
    assert_eq!((debian.manager, debian.free, debian.packages.len()), (PackageManager::Apt, Some(524_288), 2));
    assert_eq!(debian.held, ["kubeadm"]);
    let target = "v1.36.2".parse().expect("a version");
    let names: Vec<&str> = debian.kubeadm_tasks(target).iter().map(|task| task.name).collect();
    assert_eq!(names, ["repository", "refresh", "kubeadm-package"]);

    let rpm = r"printf 'kubeadm 1.36.2-150500.1.1 ii\npackage kubectl is not installed\nkubelet 1.35.5-150500.1.1 ii\n'; exit 1";
    let repo = "/etc/yum.repos.d/kubernetes.repo:baseurl=https://pkgs.k8s.io/core:/stable:/v1.36/rpm/";
    for (program, manager) in [
        ("/usr/bin/dnf", PackageManager::Dnf),
        ("/usr/bin/yum", PackageManager::Yum),
        ("/usr/bin/zypper", PackageManager::Zypper),
    ] {
        let host = query_software(program, ("rpm", rpm), repo).await;
        assert_eq!((host.manager, host.sources[0].minor), (manager, 36));
        assert_eq!(host.kubeadm_tasks(target), [], "it is there");
        assert!(host.kubelet_tasks(target)[0].argv.iter().any(|arg| arg.contains("1.36.2")));
    }
}

#[tokio::test]
async fn finds_settings_that_a_newer_kubelet_rejects() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let root = tempfile::tempdir().expect("dir");
    let drop_ins = root.path().join("etc/systemd/system/kubelet.service.d");
    std::fs::create_dir_all(&drop_ins).expect("made");

    let line = "Environment=KUBELET_EXTRA_ARGS=--pod-infra-container-image=pause:3.9\n";
    std::fs::write(drop_ins.join("20-pause.conf"), line).expect("written");
    std::fs::write(drop_ins.join("30-before.conf"), format!("# {line}")).expect("written");

    std::fs::write(root.path().join("etc/subuid"), "ops:100000:65536\nkubelet:65536:4294901760\n")
        .expect("written");

    // Use the real grep, with the temporary directory as the host's root.
    let grep = format!(
        "cd {}; for word; do shift; case $word in /[euv]??/*) word=.$word ;; esac; set -- \"$@\" \"$word\"; done\n\
         command -p grep \"$@\" | cut -c2-",
        root.path().display()
    );
    let host = StubHost::new(&[("ls", "echo /usr/bin/apt-get"), ("dpkg-query", "exit 1"), ("grep", &grep)]);
    let software = host.server.hosts().fetch_software(&test_node()).await.expect("software");
    assert_eq!(software.id_ranges, [IdRange { file: "/etc/subuid".to_owned(), last: u32::MAX.into() }]);
    let files: Vec<&str> = software.kubelet_flags.iter().map(|flag| flag.file.as_str()).collect();
    assert_eq!(files, ["/etc/systemd/system/kubelet.service.d/20-pause.conf"]);
}

#[tokio::test]
async fn reports_missing_package_manager() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let host = StubHost::new(&[("ls", "exit 2")]);
    let error = host.server.hosts().fetch_software(&test_node()).await.expect_err("no package manager");
    assert!(error.to_string().contains("no supported package manager found"), "{error}");
}

#[tokio::test]
async fn detached_unit_reports_output_and_exit_status() {
    require!("sshd", "ssh", "ssh-keygen", "/proc/uptime");
    let dir = tempfile::tempdir().expect("dir");
    let dir_path = dir.path().display();
    let run = format!(
        "for word; do shift; case \"$word\" in --unit=*) name=${{word#--unit=}} ;; --) break ;; esac; done\n\
         \"$@\" >{dir_path}/$name.log 2>&1; echo $? >{dir_path}/$name.status"
    );

    let control = format!(
        "for name; do :; done\n[ \"$1\" = show ] || {{ rm -f {dir_path}/$name.*; exit 0; }}\n\
         [ -f {dir_path}/$name.status ] || {{ echo LoadState=not-found; exit 0; }}\nstatus=$(cat {dir_path}/$name.status)\n\
         if [ $status = 0 ]; then echo ActiveState=active; echo SubState=exited; else echo ActiveState=failed; echo Result=exit-code; fi\n\
         echo LoadState=loaded; echo ExecMainStatus=$status; echo InvocationID=$name"
    );

    let journal = format!("for word; do :; done\ncat {dir_path}/${{word#_SYSTEMD_INVOCATION_ID=}}.log");
    let host = StubHost::new(&[("systemd-run", &run), ("systemctl", &control), ("journalctl", &journal)]);
    let hosts = host.server.hosts();
    let node = test_node();
    let permit = permit(Kind::Reboot, &[node.name.as_str()]);
    assert_eq!(hosts.fetch_unit(&node, "pitstop-x").await.expect("an answer"), None);

    let argv = ["sh", "-c", "echo 'one $HOME * two'; echo token=abc >&2; exit 3"].map(str::to_owned);
    hosts.start_unit(&node, "pitstop-x", &argv, &permit).await.expect("begun");
    let unit = hosts.fetch_unit(&node, "pitstop-x").await.expect("an answer").expect("a unit");
    assert_eq!(unit.exit_code, Some(3));

    let lines = hosts.fetch_unit_log(&node, &unit).await.expect("lines");
    assert_eq!(lines.first().map(String::as_str), Some("one $HOME * two"));
    hosts.remove_unit(&node, &unit, "pitstop-x").await.expect("forgotten");
    assert_eq!(hosts.fetch_unit(&node, "pitstop-x").await.expect("an answer"), None);
}
