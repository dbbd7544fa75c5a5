# Prometheus alerting rules for a skein cluster.
groups:
- name: skein
  rules:
  - alert: SkeinAgentDown
    expr: up{job="skein",instance!="cluster"} == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The agent on node {{ $labels.instance }} is not responding
      description: If the host is up, its Pods are still running. Run "skein status", and "journalctl -u skein" on the node.
  - alert: SkeinClusterMetricsMissing
    expr: absent(skein_raft_term{job="skein"})
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: Cluster metrics are missing, so node and workload alerts cannot fire
      description: Check the Targets page in Prometheus. The nodes used for service discovery may be down, or the token may have expired.
  - alert: SkeinNodeNotReady
    expr: kube_node_status_condition{condition="Ready",status="true"} == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.node }} is not ready
      description: '"skein explain node/{{ $labels.node }}" shows the cause.'
  - alert: SkeinNodeInTrouble
    expr: kube_node_status_condition{condition!~"Ready|NetworkUnavailable",status="true"} == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.node }} has the condition {{ $labels.condition }}
      description: '"skein describe node {{ $labels.node }}" shows the reason.'
  - alert: SkeinPodNetworkFailing
    expr: skein_network_probe_success == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Node {{ $labels.instance }} is failing the network self-test ({{ $labels.probe }})
      description: '"skein doctor net" shows the cause and the command that fixes it.'
  - alert: SkeinNoLeader
    expr: max(skein_raft_is_leader) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The cluster has no leader
      description: The cluster is read-only, and failed Pods are not replaced. Run "skein status" to see which voters are down.
  - alert: SkeinPodNotScheduled
    expr: kube_pod_status_scheduled{condition="false"} == 1 unless on (namespace) skein_project_paused == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Pod {{ $labels.namespace }}/{{ $labels.pod }} cannot be scheduled
      description: '"skein explain pod/{{ $labels.pod }} -n {{ $labels.namespace }}" shows the cause.'
  - alert: SkeinDeploymentNotAvailable
    expr: kube_deployment_status_replicas_available < kube_deployment_spec_replicas unless on (namespace) skein_project_paused == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Deployment {{ $labels.namespace }}/{{ $labels.deployment }} has unavailable replicas
      description: '"skein explain deploy/{{ $labels.deployment }} -n {{ $labels.namespace }}" shows the cause.'
  - alert: SkeinStatefulSetNotAvailable
    expr: kube_statefulset_status_replicas_available < kube_statefulset_replicas unless on (namespace) skein_project_paused == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: StatefulSet {{ $labels.namespace }}/{{ $labels.statefulset }} has unavailable replicas
      description: '"skein explain sts/{{ $labels.statefulset }} -n {{ $labels.namespace }}" shows the cause.'
  - alert: SkeinDaemonSetNotAvailable
    expr: kube_daemonset_status_number_available < kube_daemonset_status_desired_number_scheduled unless on (namespace) skein_project_paused == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} has unavailable Pods
      description: '"skein explain daemonset/{{ $labels.daemonset }} -n {{ $labels.namespace }}" shows the cause.'
  - alert: SkeinJobFailed
    expr: kube_job_failed{condition="true"} == 1 unless on (namespace) skein_project_paused == 1
    labels: {severity: warning}
    annotations:
      summary: Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed
      description: '"skein explain job/{{ $labels.job_name }} -n {{ $labels.namespace }}" shows the cause. Delete the Job to resolve this alert.'
  - alert: SkeinCronJobLate
    expr: time() - kube_cronjob_next_schedule_time > 600 unless on (namespace) skein_project_paused == 1
    labels: {severity: warning}
    annotations:
      summary: CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} has not started a scheduled run
      description: '"skein explain cronjob/{{ $labels.cronjob }} -n {{ $labels.namespace }}" shows the cause.'
  - alert: SkeinTrialStuck
    expr: skein_project_trial_stuck == 1
    labels: {severity: critical}
    annotations:
      summary: A trial keeps project {{ $labels.namespace }} closed
      description: '"skein status" shows the cause and the commands that open the project.'
  - alert: SkeinQuotaFull
    expr: kube_resourcequota{type="used"} >= ignoring(type) (kube_resourcequota{type="hard"} > 0)
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: ResourceQuota {{ $labels.namespace }}/{{ $labels.resourcequota }} has no {{ $labels.resource }} left
      description: '"skein describe resourcequota/{{ $labels.resourcequota }} -n {{ $labels.namespace }}" shows the usage.'
  - alert: SkeinVolumeNearlyFull
    expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has less than 10% of its size available
      description: '"skein volume describe {{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }}" shows its usage.'
  - alert: SkeinMirrorDegraded
    # A lost mirror is replaced after 5 minutes, and the new one needs time to sync.
    expr: skein_volume_mirror_current_copies < skein_volume_mirror_desired_copies
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The mirrored volume of claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has too few current copies
      description: '"skein status" shows the cause.'
  - alert: SkeinBackupFailed
    # A failed backup is retried after 1, 3, 7 and 15 minutes.
    expr: skein_volume_backup_failed == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Backups of claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} are failing
      description: '"skein status" shows the error.'
  - alert: SkeinBackupOverdue
    expr: skein_volume_backup_overdue == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The scheduled backup of claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is overdue
  - alert: SkeinBackupDamaged
    # A new full backup resets the metric within minutes, but older backups stay damaged.
    expr: max_over_time(skein_volume_backup_damaged[1h]) == 1
    labels: {severity: critical}
    annotations:
      summary: A backup of claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} failed verification
      description: '"skein volume backups {{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }}" shows which backups can be restored.'
  - alert: SkeinBackupUnverifiable
    expr: skein_volume_backup_unverifiable == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The backup of claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} cannot be verified
      description: '"skein status" shows the error.'
  - alert: SkeinAutoscalerAtMaximum
    expr: >-
      kube_horizontalpodautoscaler_status_desired_replicas >= kube_horizontalpodautoscaler_spec_max_replicas
      and kube_horizontalpodautoscaler_spec_max_replicas > kube_horizontalpodautoscaler_spec_min_replicas
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: HorizontalPodAutoscaler {{ $labels.namespace }}/{{ $labels.horizontalpodautoscaler }} is at its maximum number of replicas
  - alert: SkeinServiceWithoutEndpoints
    expr: skein_service_endpoints{ready="true"} == 0 and ignoring(ready) skein_service_endpoints{ready="false"} > 0 unless on (namespace) skein_project_paused == 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: Service {{ $labels.namespace }}/{{ $labels.service }} has no ready Pods
  - alert: SkeinCertificateFailed
    # A failed validation is retried after an hour.
    expr: skein_certificate_failures > 0
    for: 90m
    labels: {severity: warning}
    annotations:
      summary: The certificate for {{ $labels.host }} cannot be obtained
      description: '"skein status" shows the error.'
  - alert: SkeinCertificateExpiresSoon
    # Renewal starts when a third of the lifetime is left. A tenth is 9 days of the usual 90.
    expr: >-
      skein_certificate_expiry_timestamp_seconds - time()
      < (skein_certificate_expiry_timestamp_seconds - skein_certificate_start_timestamp_seconds) / 10
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The certificate for {{ $labels.host }} expires soon
      description: '"skein status" shows why it was not renewed. If the issuer is "secret", replace it yourself.'
  - alert: SkeinClusterBackupFailed
    # A failed backup is retried after 1, 2, 4 and 8 minutes.
    expr: skein_cluster_backup_failed == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Cluster backups for schedule {{ $labels.schedule }} are failing
      description: '"skein backup schedules" shows the error.'
  - alert: SkeinClusterBackupOverdue
    expr: skein_cluster_backup_overdue == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The cluster backup for schedule {{ $labels.schedule }} is overdue
      description: '"skein backup schedules" shows the last good backup.'
  - alert: SkeinClusterBackupDamaged
    expr: skein_cluster_backup_damaged_backups > 0
    labels: {severity: warning}
    annotations:
      summary: Stored backups of schedule {{ $labels.schedule }} are damaged
      description: '"skein backup ls" names them. New backups store the damaged data again.'
  - alert: SkeinIngressErrors
    # The second condition ignores a few failures on a host with little traffic, and the requests that
    # have timed out during a trial.
    expr: >-
      sum by (host) (rate(skein_router_requests_total{code=~"5.."}[5m])) / sum by (host) (rate(skein_router_requests_total[5m])) > 0.05
      and sum by (host) (rate(skein_router_requests_total{code=~"5.."}[5m]) unless on (namespace) max_over_time(skein_project_paused[5m]) == 1) > 0.02
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: More than 5% of the requests for {{ $labels.host }} fail
      description: '"skein top ingress -A" shows the failing routes, and "skein explain https://{{ $labels.host }}" the cause.'
  - alert: SkeinContainerRestarts
    # The backoff is capped at 5 minutes, so a crash loop causes at least 3 restarts in 20 minutes.
    # They must be spread out, because a failover of a database can cause as many within seconds.
    expr: >-
      (increase(kube_pod_container_status_restarts_total[20m]) >= 3
      and changes(kube_pod_container_status_restarts_total[8m]) > 0
      and changes(kube_pod_container_status_restarts_total[20m]) > changes(kube_pod_container_status_restarts_total[12m])
      or increase(kube_pod_init_container_status_restarts_total[20m]) >= 3)
      unless on (namespace) max_over_time(skein_project_paused[20m]) == 1
    labels: {severity: warning}
    annotations:
      summary: Container {{ $labels.container }} of Pod {{ $labels.namespace }}/{{ $labels.pod }} is restarting repeatedly
      description: '"skein explain pod/{{ $labels.pod }} -n {{ $labels.namespace }}" shows its last log lines.'
  - alert: SkeinContainerNearMemoryLimit
    expr: container_memory_working_set_bytes / container_spec_memory_limit_bytes > 0.95
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Container {{ $labels.container }} of Pod {{ $labels.namespace }}/{{ $labels.pod }} is close to its memory limit
  - alert: SkeinControllerFails
    # An object that keeps failing is retried at least every 30 s.
    expr: rate(skein_controller_reconciles_total{result="error"}[5m]) > 0.025
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Controller {{ $labels.controller }} is failing repeatedly
      description: Check the agent log on the leader for the error.
