# Alerts for a cluster of skein, as rules of Prometheus.
groups:
- name: skein
  rules:
  - alert: SkeinAgentDown
    expr: up{job="skein",instance!="cluster"} == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The agent of node {{ $labels.instance }} does not answer
      description: Its Pods run on if the machine does. See "skein status", and there the journal of the service.
  - alert: SkeinClusterMetricsMissing
    expr: absent(skein_raft_term{job="skein"})
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: Prometheus gets no metrics of the cluster, so no alert about nodes or workloads can fire
      description: See its page of targets. The nodes that it asks for the targets may be down, or its token may have expired.
  - alert: SkeinNodeNotReady
    expr: kube_node_status_condition{condition="Ready",status="true"} == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.node }} is not ready
      description: '"skein explain node/{{ $labels.node }}" tells why.'
  - alert: SkeinNodeInTrouble
    expr: kube_node_status_condition{condition!~"Ready|NetworkUnavailable",status="true"} == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.node }} has {{ $labels.condition }}
      description: '"skein describe node {{ $labels.node }}" tells the reason.'
  - alert: SkeinPodNetworkFailing
    expr: skein_network_probe_success == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Node {{ $labels.instance }} fails the network self-test ({{ $labels.probe }})
      description: '"skein doctor net" shows the cause and the command that fixes it.'
  - alert: SkeinNoLeader
    expr: max(skein_raft_is_leader) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The cluster has no leader
      description: Nothing can be changed, and no Pod is replaced. See which voters are missing with "skein status".
  - alert: SkeinPodNotScheduled
    expr: kube_pod_status_scheduled{condition="false"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: No node takes Pod {{ $labels.namespace }}/{{ $labels.pod }}
      description: '"skein explain pod/{{ $labels.pod }} -n {{ $labels.namespace }}" tells why.'
  - alert: SkeinDeploymentNotAvailable
    expr: kube_deployment_status_replicas_available < kube_deployment_spec_replicas
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Deployment {{ $labels.namespace }}/{{ $labels.deployment }} lacks replicas
      description: '"skein explain deploy/{{ $labels.deployment }} -n {{ $labels.namespace }}" tells why.'
  - alert: SkeinStatefulSetNotAvailable
    expr: kube_statefulset_status_replicas_available < kube_statefulset_replicas
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: StatefulSet {{ $labels.namespace }}/{{ $labels.statefulset }} lacks replicas
      description: '"skein explain sts/{{ $labels.statefulset }} -n {{ $labels.namespace }}" tells why.'
  - alert: SkeinDaemonSetNotAvailable
    expr: kube_daemonset_status_number_available < kube_daemonset_status_desired_number_scheduled
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} lacks Pods on some nodes
      description: '"skein explain daemonset/{{ $labels.daemonset }} -n {{ $labels.namespace }}" tells why.'
  - alert: SkeinJobFailed
    expr: kube_job_failed{condition="true"} == 1
    labels: {severity: warning}
    annotations:
      summary: Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed
      description: '"skein explain job/{{ $labels.job_name }} -n {{ $labels.namespace }}" tells why. Deleting the Job ends this alert.'
  - alert: SkeinCronJobLate
    expr: time() - kube_cronjob_next_schedule_time > 600
    labels: {severity: warning}
    annotations:
      summary: CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} has not started a run that was due
      description: '"skein explain cronjob/{{ $labels.cronjob }} -n {{ $labels.namespace }}" tells why.'
  - alert: SkeinQuotaFull
    expr: kube_resourcequota{type="used"} >= ignoring(type) (kube_resourcequota{type="hard"} > 0)
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: ResourceQuota {{ $labels.namespace }}/{{ $labels.resourcequota }} has no {{ $labels.resource }} left
      description: '"skein describe resourcequota/{{ $labels.resourcequota }} -n {{ $labels.namespace }}" shows what is used.'
  - alert: SkeinVolumeNearlyFull
    expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has less than 10% of its size available
      description: '"skein volume describe {{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }}" shows its usage.'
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
      summary: HorizontalPodAutoscaler {{ $labels.namespace }}/{{ $labels.horizontalpodautoscaler }} asks for as many replicas as it may
  - alert: SkeinServiceWithoutEndpoints
    expr: skein_service_endpoints{ready="true"} == 0 and ignoring(ready) skein_service_endpoints{ready="false"} > 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: No Pod of Service {{ $labels.namespace }}/{{ $labels.service }} is ready
  - alert: SkeinClusterBackupFailed
    # A failed backup is retried after 1, 2, 4 and 8 minutes.
    expr: skein_cluster_backup_failed == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The backups of schedule {{ $labels.schedule }} fail
      description: '"skein backup schedules" shows the error.'
  - alert: SkeinClusterBackupOverdue
    expr: skein_cluster_backup_overdue == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A backup of schedule {{ $labels.schedule }} is overdue
      description: '"skein backup schedules" shows the last good backup.'
  - alert: SkeinContainerRestarts
    # The back-off grows to 5 minutes, so 20 minutes of a crash loop have three restarts or more.
    expr: >-
      increase(kube_pod_container_status_restarts_total[20m]) >= 3
      or increase(kube_pod_init_container_status_restarts_total[20m]) >= 3
    labels: {severity: warning}
    annotations:
      summary: Container {{ $labels.container }} of Pod {{ $labels.namespace }}/{{ $labels.pod }} restarts again and again
      description: '"skein explain pod/{{ $labels.pod }} -n {{ $labels.namespace }}" has its last output.'
  - alert: SkeinContainerNearMemoryLimit
    expr: container_memory_working_set_bytes / container_spec_memory_limit_bytes > 0.95
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Container {{ $labels.container }} of Pod {{ $labels.namespace }}/{{ $labels.pod }} is about to be killed for want of memory
  - alert: SkeinControllerFails
    # An object that fails each time is tried again at least every 30 s.
    expr: rate(skein_controller_reconciles_total{result="error"}[5m]) > 0.025
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: A controller of the leader fails again and again ({{ $labels.controller }})
      description: The log of the leader's agent has the error.
