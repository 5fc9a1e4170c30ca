# The keys of pitstop's configuration and their types. The chart checks them, so that a mistake fails the upgrade and
# not the next Job. packaging/tests/values.py compares them with the binary's.
#
# A map is a table, and a list is an array of tables. NAME stands for any key.
protected: strings
other_contexts: strings
confirm: string
theme: string
keys: string
ascii: boolean
read_only: boolean or strings
no_mouse: boolean
notify: {"on": strings, after: string, bell: boolean, title: boolean, desktop: string, webhook: string, webhook_file: string}
runner: {wait: string}
probe: &probe
  - name: string
    url: string
    interval: string
    timeout: string
    count: number
    concurrency: number
    failed: number
    slow: number
    slow_after: string
    window: string
    ca: string
    contexts: strings
component: &component
  - {name: string, namespace: string, selector: string, expected: number or string, contexts: strings}
health_check: &health_check
  - name: string
    command: strings
    promql: string
    at_most: number
    at_least: number
    timeout: string
    command_timeout: string
    after_drain: boolean
    contexts: strings
window: &window
  - {days: strings, from: string, to: string, zone: string, contexts: strings}
cluster:
  NAME:
    maintenance_namespace: string
    probe: *probe
    component: *component
    health_check: *health_check
    window: *window
    etcd:
      access: string
      ca: string
      cert: string
      key: string
      server_name: string
      endpoints: {NAME: string}
      command: strings
      backup: {max_age: string}
    hosts: {access: string, image: string, namespace: string}
    ssh:
      enabled: boolean
      user: string
      port: number
      identity_files: strings
      certificates: strings
      known_hosts: strings
      record: string
      agent: boolean
      jump: strings
      use_ssh_config: boolean
      ssh_config: string
      ask_reboot_needed: boolean
      connect_timeout: string
      addresses: {NAME: string}
    drain: {surge: boolean, accept: {NAME: string}}
    reboot:
      executor: string
      command: strings
      command_timeout: string
      patch: strings
      patch_timeout: string
      test_network: boolean
    replace: {command: strings, command_timeout: string, check: strings}
    move: {check: strings, timeout: string}
    around: {before: strings, after: strings, before_node: strings, after_node: strings, timeout: string}
    monitoring:
      prometheus: string
      prometheus_token_file: string
      prometheus_ca: string
      alertmanager: string
      alertmanager_token_file: string
      alertmanager_ca: string
      block_on: strings
      ignore: strings
      silence: boolean or strings
      timeout: string
    upgrade: {flags: strings, images: string}
    command:
      NAME: {argv: strings, before: strings, check: strings, reboots: boolean, timeout: string}
    bmc:
      NAME:
        kind: string
        host: string
        port: number
        user: string
        password_file: string
        password_command: strings
        interface: string
        ipmitool: string
        legacy_boot: boolean
        ca: string
        fingerprint: string
        system: string
        session: boolean
    snapshot:
      dir: string
      upload: string
      keep: number
      recipients: strings
      s3: {endpoint: string, region: string, profile: string, credentials: string, ca: string}
    timing:
      settle: string
      settle_control_plane: string
      load_balancer: string
      verify_interval: string
      etcd_sample_interval: string
      poll: string
      fresh: string
      gone: string
      back: string
      ready: string
      verify: string
      lease: string
