# Unit tests of the example alert rules: promtool test rules packaging/tests/alerts.yaml
rule_files: [../chart/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a stop is reported only if it lasts
    interval: 1m
    input_series:
      - {series: 'pitstop_run_blocked{run="long"}', values: 1x20}
      - {series: 'pitstop_run_blocked{run="short"}', values: 1x3 0x17}
      - {series: 'pitstop_run_waiting{run="long"}', values: 1x20}
      - {series: 'pitstop_run_waiting{run="short"}', values: 1x5 0x15}
    alert_rule_test:
      - {eval_time: 4m, alertname: PitstopDrainBlocked}
      - {eval_time: 4m, alertname: PitstopRunWaiting}
      - eval_time: 15m
        alertname: PitstopDrainBlocked
        exp_alerts:
          - exp_labels: {run: long, severity: warning}
            exp_annotations:
              summary: A drain is blocked
              description: The run cannot drain a node. Run pitstop runs attach long
      - eval_time: 15m
        alertname: PitstopRunWaiting
        exp_alerts:
          - exp_labels: {run: long, severity: warning}
            exp_annotations:
              summary: A run awaits a decision
              description: A step failed or needs confirmation. Run pitstop runs attach long

  - name: a paused or progressing run is not stalled
    interval: 1m
    input_series:
      - {series: 'pitstop_run_last_progress_timestamp_seconds{run="stalled"}', values: 0x90}
      - {series: 'pitstop_run_last_progress_timestamp_seconds{run="moving"}', values: 0+60x90}
      - {series: 'pitstop_run_last_progress_timestamp_seconds{run="paused"}', values: 0x90}
      - {series: 'pitstop_run_blocked{run="paused"}', values: 0x90}
      - {series: 'pitstop_run_waiting{run="paused"}', values: 0x90}
      - {series: 'pitstop_run_paused{run="paused"}', values: 1x90}
      - {series: 'pitstop_run_blocked{run="stalled"}', values: 0x90}
      - {series: 'pitstop_run_waiting{run="stalled"}', values: 0x90}
      - {series: 'pitstop_run_paused{run="stalled"}', values: 0x90}
    alert_rule_test:
      - {eval_time: 55m, alertname: PitstopRunStalled}
      - eval_time: 80m
        alertname: PitstopRunStalled
        exp_alerts:
          - exp_labels: {run: stalled, severity: warning}
            exp_annotations:
              summary: A run is not progressing
              description: No step has progressed for over an hour. Run pitstop runs attach stalled

  - name: only pitstop's pods and Jobs are reported
    interval: 1m
    input_series:
      - {series: 'kube_pod_status_phase{namespace="pitstop", pod="pitstop-1-a", phase="Pending"}', values: 0x20}
      - {series: 'kube_pod_status_phase{namespace="pitstop", pod="pitstop-1-a", phase="Failed"}', values: 1x20}
      - {series: 'kube_pod_status_phase{namespace="pitstop", pod="pitstop-1-b", phase="Pending"}', values: 1x20}
      - {series: 'kube_pod_status_phase{namespace="pitstop", pod="web", phase="Pending"}', values: 1x20}
      - {series: 'kube_job_failed{namespace="pitstop", job_name="pitstop-1", condition="true"}', values: 1x20}
      - {series: 'kube_job_failed{namespace="pitstop", job_name="pitstop-2", condition="false"}', values: 1x20}
      - {series: 'kube_job_failed{namespace="shop", job_name="pitstop-3", condition="true"}', values: 1x20}
    alert_rule_test:
      - eval_time: 15m
        alertname: PitstopPodPending
        exp_alerts:
          - exp_labels: {namespace: pitstop, pod: pitstop-1-b, severity: warning}
            exp_annotations:
              summary: A runner or a host pod cannot start
              description: A node may stay cordoned until it starts. Run kubectl -n pitstop describe pod pitstop-1-b
      - eval_time: 15m
        alertname: PitstopJobFailed
        exp_alerts:
          - exp_labels: {namespace: pitstop, job_name: pitstop-1, severity: warning}
            exp_annotations:
              summary: A run failed or was refused
              description: For the result, run kubectl -n pitstop logs job/pitstop-1 --tail=1

  - name: a schedule that never succeeded is reported, unless it is active or suspended, until it succeeds
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_created{namespace="pitstop", cronjob="pitstop"}', values: 0x120}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="pitstop", cronjob="pitstop"}', values: 300000x120}
      - {series: 'kube_cronjob_status_active{namespace="pitstop", cronjob="pitstop"}', values: 1x30 0x90}
      - {series: 'kube_cronjob_spec_suspend{namespace="pitstop", cronjob="pitstop"}', values: 0x30 1x30 0x60}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="pitstop", cronjob="pitstop"}', values: _x90 300600x30}
    alert_rule_test:
      - {eval_time: 25m, alertname: PitstopScheduleFailing}
      - {eval_time: 55m, alertname: PitstopScheduleFailing}
      - eval_time: 85m
        alertname: PitstopScheduleFailing
        exp_alerts:
          - exp_labels: {namespace: pitstop, cronjob: pitstop, severity: warning}
            exp_annotations:
              summary: Scheduled runs keep failing
              description: Scheduled runs have failed for over two days. Run kubectl -n pitstop get jobs
      - {eval_time: 115m, alertname: PitstopScheduleFailing}

  - name: with an hourly schedule, failures in the window are reported on the third night, until a night has none
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="pitstop", cronjob="pitstop"}', values: 0+300x900}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="pitstop", cronjob="pitstop"}', values: 0+300x900}
      - {series: 'kube_job_status_start_time{namespace="pitstop", job_name="pitstop-1"}', values: 0x288}
      - {series: 'kube_job_failed{namespace="pitstop", job_name="pitstop-1", condition="true"}', values: 1x288}
      - {series: 'kube_job_status_start_time{namespace="pitstop", job_name="pitstop-2"}', values: _x288 86400x288}
      - {series: 'kube_job_failed{namespace="pitstop", job_name="pitstop-2", condition="true"}', values: _x288 1x288}
      - {series: 'kube_job_status_start_time{namespace="pitstop", job_name="pitstop-3"}', values: _x576 172800x324}
      - {series: 'kube_job_failed{namespace="pitstop", job_name="pitstop-3", condition="true"}', values: _x576 1x324}
    alert_rule_test:
      - {eval_time: 30h, alertname: PitstopScheduleFailing}
      - eval_time: 54h
        alertname: PitstopScheduleFailing
        exp_alerts:
          - exp_labels: {namespace: pitstop, cronjob: pitstop, severity: warning}
            exp_annotations:
              summary: Scheduled runs keep failing
              description: Scheduled runs have failed for over two days. Run kubectl -n pitstop get jobs
      - {eval_time: 74h, alertname: PitstopScheduleFailing}

  - name: a node that stays in maintenance is reported
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{node="a", condition="MaintenanceInProgress", status="true"}', values: 1x200}
      - {series: 'kube_node_status_condition{node="b", condition="MaintenanceInProgress", status="true"}', values: 1x20 0x180}
    alert_rule_test:
      - eval_time: 190m
        alertname: PitstopNodeInMaintenance
        exp_alerts:
          - exp_labels: {node: a, severity: warning}
            exp_annotations:
              summary: A node has been in maintenance for three hours
              description: A stopped run may have left a cordoned. Run pitstop runs list

  - name: a runner whose node has failed is reported, but not a released lock or a finished Job
    interval: 1m
    input_series:
      - {series: 'kube_lease_owner{lease="pitstop", namespace="kube-system", lease_holder="job/pitstop/pitstop-1"}', values: 1x30 stale}
      - {series: 'kube_lease_owner{lease="pitstop", namespace="kube-system", lease_holder=""}', values: _x31 1x30}
      - {series: 'kube_lease_renew_time{lease="pitstop", namespace="kube-system"}', values: 0+60x15 900x45}
      - {series: 'kube_job_status_start_time{namespace="pitstop", job_name="pitstop-1"}', values: 0x730}
      - {series: 'kube_job_status_active{namespace="pitstop", job_name="pitstop-1"}', values: 1x730}
      - {series: 'kube_job_status_start_time{namespace="pitstop", job_name="pitstop-2"}', values: 0x730}
      - {series: 'kube_job_status_active{namespace="pitstop", job_name="pitstop-2"}', values: 0x730}
    alert_rule_test:
      - {eval_time: 15m, alertname: PitstopLockStale}
      - eval_time: 27m
        alertname: PitstopLockStale
        exp_alerts:
          - exp_labels: {lease: pitstop, lease_holder: job/pitstop/pitstop-1, severity: warning}
            exp_annotations:
              summary: The maintenance lock is not being renewed
              description: The run of job/pitstop/pitstop-1 has stopped, and may have left a node cordoned. Run pitstop runs list
      - {eval_time: 50m, alertname: PitstopLockStale}
      - {eval_time: 11h, alertname: PitstopJobActive}
      - eval_time: 725m
        alertname: PitstopJobActive
        exp_alerts:
          - exp_labels: {namespace: pitstop, job_name: pitstop-1, severity: warning}
            exp_annotations:
              summary: A Job has been active for 12 hours
              description: No later run starts until it ends. Run kubectl -n pitstop describe job pitstop-1

  - name: a watchdog that keeps failing is reported, but not one failed Job of it
    interval: 1m
    input_series:
      - {series: 'kube_cronjob_created{namespace="pitstop", cronjob="pitstop-watchdog"}', values: 0x60}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="pitstop", cronjob="pitstop-watchdog"}', values: _x10 600x50}
      - {series: 'kube_job_failed{namespace="pitstop", job_name="pitstop-watchdog-29972835", condition="true"}', values: 1x60}
    alert_rule_test:
      - {eval_time: 35m, alertname: PitstopWatchdogFailing}
      - {eval_time: 35m, alertname: PitstopJobFailed}
      - eval_time: 45m
        alertname: PitstopWatchdogFailing
        exp_alerts:
          - exp_labels: {namespace: pitstop, cronjob: pitstop-watchdog, severity: warning}
            exp_annotations:
              summary: The watchdog has not succeeded for 30 minutes
              description: A lost runner would not be replaced. Run kubectl -n pitstop logs -l pitstop.dev/watchdog

  - name: a node that stays due for three days is reported, but not one that was rebooted in between or since
    interval: 1h
    input_series:
      - {series: 'pitstop_node_reboot_required{node="blocked", pod="first"}', values: 1 1}
      - {series: 'pitstop_node_reboot_required{node="blocked", pod="second"}', values: _x24 1 1}
      - {series: 'pitstop_node_reboot_required{node="blocked", pod="fourth"}', values: _x72 1 1}
      - {series: 'pitstop_node_reboot_required{node="patched", pod="first"}', values: 1 0}
      - {series: 'pitstop_node_reboot_required{node="patched", pod="fourth"}', values: _x72 1 1}
      - {series: 'pitstop_node_reboot_required{node="by-hand", pod="first"}', values: 1 1}
    alert_rule_test:
      - {eval_time: 26h, alertname: PitstopRebootOverdue}
      - eval_time: 74h
        alertname: PitstopRebootOverdue
        exp_alerts:
          - exp_labels: {node: blocked, severity: warning}
            exp_annotations:
              summary: A node has needed a reboot for three days
              description: Scheduled runs have not rebooted blocked. Run pitstop plan reboot blocked
