# Example alert rules for a release named pitstop in the namespace pitstop. The chart replaces both names.
#
# A runner can be scraped only while it lives, so the rules of the second group use kube-state-metrics.
groups:
  - name: pitstop-runs
    rules:
      - alert: PitstopDrainBlocked
        expr: max by (run) (pitstop_run_blocked) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A drain is blocked
          description: The run cannot drain a node. Run pitstop runs attach {{ $labels.run }}
      - alert: PitstopRunWaiting
        expr: max by (run) (pitstop_run_waiting) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A run awaits a decision
          description: A step failed or needs confirmation. Run pitstop runs attach {{ $labels.run }}
      - alert: PitstopRunStalled
        expr: |
          time() - max by (run) (pitstop_run_last_progress_timestamp_seconds) > 3600
          unless on (run) (pitstop_run_blocked + pitstop_run_waiting + pitstop_run_paused > 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A run is not progressing
          description: No step has progressed for over an hour. Run pitstop runs attach {{ $labels.run }}
      # Each Job exports the metric only while it runs, so this compares the nights.
      - alert: PitstopRebootOverdue
        expr: |
          min by (node) (min_over_time(pitstop_node_reboot_required[5d])) == 1
          and on (node) count_over_time(pitstop_node_reboot_required[2d] offset 3d)
          and on (node) count_over_time(pitstop_node_reboot_required[25h])
        labels:
          severity: warning
        annotations:
          summary: A node has needed a reboot for three days
          description: Scheduled runs have not rebooted {{ $labels.node }}. Run pitstop plan reboot {{ $labels.node }}
  - name: pitstop-jobs
    rules:
      - alert: PitstopPodPending
        expr: max by (namespace, pod) (kube_pod_status_phase{namespace="pitstop", pod=~"pitstop-.+", phase="Pending"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A runner or a host pod cannot start
          description: A node may stay cordoned until it starts. Run kubectl -n {{ $labels.namespace }} describe pod {{ $labels.pod }}
      - alert: PitstopJobFailed
        expr: |
          max by (namespace, job_name) (
            kube_job_failed{namespace="pitstop", job_name=~"pitstop-.+", job_name!~".+-watchdog-[0-9]+", condition="true"}
          ) == 1
        labels:
          severity: warning
        annotations:
          summary: A run failed or was refused
          description: For the result, run kubectl -n {{ $labels.namespace }} logs job/{{ $labels.job_name }} --tail=1
      - alert: PitstopJobActive
        expr: |
          time() - max by (namespace, job_name) (kube_job_status_start_time{namespace="pitstop", job_name=~"pitstop-.+"}) > 12 * 3600
          and on (namespace, job_name) (kube_job_status_active > 0)
        labels:
          severity: warning
        annotations:
          summary: A Job has been active for 12 hours
          description: No later run starts until it ends. Run kubectl -n {{ $labels.namespace }} describe job {{ $labels.job_name }}
      # Older versions of kube-state-metrics omit the namespace from kube_lease_renew_time.
      - alert: PitstopLockStale
        expr: |
          max by (lease, lease_holder) (kube_lease_owner{lease="pitstop", lease_holder!=""})
          and on (lease) (time() - kube_lease_renew_time{lease="pitstop"} > 300)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The maintenance lock is not being renewed
          description: The run of {{ $labels.lease_holder }} has stopped, and may have left a node cordoned. Run pitstop runs list
      # When the newest scheduled Job that failed had started.
      - record: cronjob:pitstop_failed_job_start_time:max
        expr: |
          label_replace(max by (namespace) (
            kube_job_status_start_time{namespace="pitstop", job_name=~"pitstop-[0-9]+"}
            and on (namespace, job_name) (kube_job_failed{condition="true"} == 1)
          ), "cronjob", "pitstop", "", "")
      # A Job outside the maintenance window succeeds, so a failure on each of the last three days also counts.
      - alert: PitstopScheduleFailing
        expr: |
          (
            max by (namespace, cronjob) (kube_cronjob_status_last_schedule_time{namespace="pitstop", cronjob="pitstop"})
            - max by (namespace, cronjob) (kube_cronjob_status_last_successful_time or kube_cronjob_created) > 2 * 86400
            unless on (namespace, cronjob) kube_cronjob_status_active > 0
          or
            time() - cronjob:pitstop_failed_job_start_time:max{namespace="pitstop", cronjob="pitstop"} < 86400
            and time() - cronjob:pitstop_failed_job_start_time:max offset 1d < 2 * 86400
            and time() - cronjob:pitstop_failed_job_start_time:max offset 2d < 3 * 86400
          ) unless on (namespace, cronjob) kube_cronjob_spec_suspend == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Scheduled runs keep failing
          description: Scheduled runs have failed for over two days. Run kubectl -n {{ $labels.namespace }} get jobs
      - alert: PitstopWatchdogFailing
        expr: |
          time() - max by (namespace, cronjob) (
            kube_cronjob_status_last_successful_time{namespace="pitstop", cronjob="pitstop-watchdog"}
            or kube_cronjob_created{namespace="pitstop", cronjob="pitstop-watchdog"}
          ) > 1800
        labels:
          severity: warning
        annotations:
          summary: The watchdog has not succeeded for 30 minutes
          description: A lost runner would not be replaced. Run kubectl -n {{ $labels.namespace }} logs -l pitstop.dev/watchdog
      - alert: PitstopNodeInMaintenance
        expr: max by (node) (kube_node_status_condition{condition="MaintenanceInProgress", status="true"}) == 1
        for: 3h
        labels:
          severity: warning
        annotations:
          summary: A node has been in maintenance for three hours
          description: A stopped run may have left {{ $labels.node }} cordoned. Run pitstop runs list
