# Test cases for "promtool test rules". Each lists every firing alert, using Prometheus' ALERTS metric.
rule_files: [../../../../docs/monitoring/alerts.yaml]
tests:
- name: a node is down and a stale cluster target points to it
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x10}
  - {series: 'up{job="skein",instance="n1"}', values: 0+0x10}
  - {series: 'up{job="skein",instance="n2"}', values: 1+0x10}
  - {series: 'up{job="skein",instance="cluster"}', values: 0+0x10}
  - {series: 'skein_raft_is_leader{instance="n2"}', values: 1+0x10}
  - {series: 'skein_raft_is_leader{instance="n3"}', values: 0+0x10}
  - {series: 'kube_node_status_condition{node="n1",condition="Ready",status="true"}', values: 0+0x10}
  - {series: 'kube_node_status_condition{node="n2",condition="Ready",status="true"}', values: 1+0x10}
  - {series: 'kube_node_status_condition{node="n2",condition="DiskPressure",status="true"}', values: 1+0x10}
  - {series: 'kube_node_status_condition{node="n3",condition="DiskPressure",status="true"}', values: 0+0x10}
  promql_expr_test:
  - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 5m
    exp_samples:
    - {labels: '{alertname="SkeinAgentDown"}', value: 1}
    - {labels: '{alertname="SkeinNodeNotReady"}', value: 1}
    - {labels: '{alertname="SkeinNodeInTrouble"}', value: 1}
- name: a failed network self-test fires one alert
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x10}
  - {series: 'skein_network_probe_success{instance="n1",probe="dns"}', values: 0+0x10}
  - {series: 'skein_network_probe_success{instance="n1",probe="pod"}', values: 1+0x10}
  - {series: 'kube_node_status_condition{node="n1",condition="NetworkUnavailable",status="true"}', values: 1+0x10}
  promql_expr_test:
  - expr: *firing
    eval_time: 5m
    exp_samples:
    - {labels: '{alertname="SkeinPodNetworkFailing"}', value: 1}
- name: cluster metrics disappear while there is no leader
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1 1 stale}
  - {series: 'skein_raft_is_leader{instance="n2"}', values: 1 1 0+0x10}
  promql_expr_test:
  - expr: *firing
    eval_time: 6m
    exp_samples:
    - {labels: '{alertname="SkeinClusterMetricsMissing"}', value: 1}
    - {labels: '{alertname="SkeinNoLeader"}', value: 1}
- name: a crash loop at the maximum backoff fires without a gap, and two restarts or one burst do not
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x40}
  - series: kube_pod_container_status_restarts_total{pod="loop"}
    values: &loop 7+0x4 8+0x4 9+0x4 10+0x5 11+0x4 12+0x4 13+0x5 14+0x4
  - {series: 'kube_pod_init_container_status_restarts_total{pod="sidecar"}', values: *loop}
  - {series: 'kube_pod_container_status_restarts_total{pod="twice"}', values: 7+0x24 9+0x15}
  - {series: 'kube_pod_container_status_restarts_total{pod="burst"}', values: 7+0x24 10 12+0x14}
  promql_expr_test:
  - expr: count_over_time(ALERTS{alertstate="firing"}[19m30s])
    eval_time: 40m
    exp_samples:
    - {labels: '{alertname="SkeinContainerRestarts",alertstate="firing",severity="warning",pod="loop"}', value: 20}
    - {labels: '{alertname="SkeinContainerRestarts",alertstate="firing",severity="warning",pod="sidecar"}', value: 20}
- name: one object that fails at the maximum backoff fires, and a burst of failures does not
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x20}
  - {series: 'skein_controller_reconciles_total{controller="stuck",result="error"}', values: 0+2x20}
  - {series: 'skein_controller_reconciles_total{controller="burst",result="error"}', values: 0+0x5 500+0x15}
  promql_expr_test:
  - expr: count by (controller) (count_over_time(ALERTS{alertstate="firing"}[20m]))
    eval_time: 20m
    exp_samples:
    - {labels: '{controller="stuck"}', value: 1}
- name: lasting volume and backup problems fire, as does repaired damage
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x20}
  - {series: 'kubelet_volume_stats_capacity_bytes{persistentvolumeclaim="full"}', values: 100+0x20}
  - {series: 'kubelet_volume_stats_available_bytes{persistentvolumeclaim="full"}', values: 5+0x20}
  - {series: 'kubelet_volume_stats_capacity_bytes{persistentvolumeclaim="roomy"}', values: 100+0x20}
  - {series: 'kubelet_volume_stats_available_bytes{persistentvolumeclaim="roomy"}', values: 20+0x20}
  - {series: 'skein_volume_backup_failed{persistentvolumeclaim="failing"}', values: 1+0x20}
  - {series: 'skein_volume_backup_failed{persistentvolumeclaim="retrying"}', values: 0+0x17 1+0x2}
  - {series: 'skein_volume_backup_overdue{persistentvolumeclaim="failing"}', values: 1+0x20}
  - {series: 'skein_volume_backup_damaged{persistentvolumeclaim="repaired"}', values: 0 1 0+0x18}
  - {series: 'skein_volume_backup_damaged{persistentvolumeclaim="good"}', values: 0+0x20}
  - {series: 'skein_volume_backup_unverifiable{persistentvolumeclaim="offline"}', values: 1+0x20}
  promql_expr_test:
  - expr: *firing
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="SkeinBackupDamaged"}', value: 1}
    - {labels: '{alertname="SkeinBackupFailed"}', value: 1}
    - {labels: '{alertname="SkeinBackupOverdue"}', value: 1}
    - {labels: '{alertname="SkeinBackupUnverifiable"}', value: 1}
    - {labels: '{alertname="SkeinVolumeNearlyFull"}', value: 1}
- name: certificates fire if they keep failing or have used up nine tenths of their lifetime
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x100}
  - {series: 'skein_certificate_failures{host="failing"}', values: 1+0x100}
  - {series: 'skein_certificate_failures{host="retried"}', values: 1+0x60 0+0x39}
  - {series: 'skein_certificate_start_timestamp_seconds{host="old"}', values: 0+0x100}
  - {series: 'skein_certificate_expiry_timestamp_seconds{host="old"}', values: 6100+0x100}
  - {series: 'skein_certificate_start_timestamp_seconds{host="short"}', values: 0+0x100}
  - {series: 'skein_certificate_expiry_timestamp_seconds{host="short"}', values: 9000+0x100}
  promql_expr_test:
  - expr: count by (alertname, host) (count_over_time(ALERTS{alertstate="firing"}[100m]))
    eval_time: 100m
    exp_samples:
    - {labels: '{alertname="SkeinCertificateExpiresSoon",host="old"}', value: 1}
    - {labels: '{alertname="SkeinCertificateFailed",host="failing"}', value: 1}
- name: cluster backups that keep failing, are overdue or are damaged fire, and a successful retry does not
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x20}
  - {series: 'skein_cluster_backup_failed{schedule="failing"}', values: 1+0x20}
  - {series: 'skein_cluster_backup_failed{schedule="retried"}', values: 1+0x3 0+0x17}
  - {series: 'skein_cluster_backup_overdue{schedule="late"}', values: 1+0x20}
  - {series: 'skein_cluster_backup_overdue{schedule="retried"}', values: 0+0x20}
  - {series: 'skein_cluster_backup_damaged_backups{schedule="damaged"}', values: 2+0x20}
  - {series: 'skein_cluster_backup_damaged_backups{schedule="retried"}', values: 0+0x20}
  promql_expr_test:
  - expr: count by (alertname, schedule) (count_over_time(ALERTS{alertstate="firing"}[20m]))
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="SkeinClusterBackupFailed",schedule="failing"}', value: 1}
    - {labels: '{alertname="SkeinClusterBackupOverdue",schedule="late"}', value: 1}
    - {labels: '{alertname="SkeinClusterBackupDamaged",schedule="damaged"}', value: 1}
- name: only the unhealthy object of each pair fires
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x20}
  - {series: 'container_memory_working_set_bytes{pod="full"}', values: 99+0x20}
  - {series: 'container_memory_working_set_bytes{pod="roomy"}', values: 90+0x20}
  - {series: 'container_spec_memory_limit_bytes{pod="full"}', values: 100+0x20}
  - {series: 'container_spec_memory_limit_bytes{pod="roomy"}', values: 100+0x20}
  - {series: 'kube_cronjob_next_schedule_time{cronjob="late"}', values: 60+0x20}
  - {series: 'kube_cronjob_next_schedule_time{cronjob="punctual"}', values: 60+60x20}
  - {series: 'kube_resourcequota{resource="pods",type="hard"}', values: 2+0x20}
  - {series: 'kube_resourcequota{resource="pods",type="used"}', values: 2+0x20}
  - {series: 'kube_resourcequota{resource="secrets",type="hard"}', values: 0+0x20}
  - {series: 'kube_resourcequota{resource="secrets",type="used"}', values: 0+0x20}
  - {series: 'skein_service_endpoints{service="unready",ready="true"}', values: 0+0x20}
  - {series: 'skein_service_endpoints{service="unready",ready="false"}', values: 2+0x20}
  - {series: 'skein_service_endpoints{service="scaled-to-zero",ready="true"}', values: 0+0x20}
  - {series: 'skein_service_endpoints{service="scaled-to-zero",ready="false"}', values: 0+0x20}
  promql_expr_test:
  - expr: *firing
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="SkeinContainerNearMemoryLimit"}', value: 1}
    - {labels: '{alertname="SkeinCronJobLate"}', value: 1}
    - {labels: '{alertname="SkeinQuotaFull"}', value: 1}
    - {labels: '{alertname="SkeinServiceWithoutEndpoints"}', value: 1}
- name: a high share of server errors fires
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x20}
  - {series: 'skein_router_requests_total{host="failing",code="200"}', values: 0+90x20}
  - {series: 'skein_router_requests_total{host="failing",code="502"}', values: 0+10x20}
  - {series: 'skein_router_requests_total{host="busy",code="200"}', values: 0+900x20}
  - {series: 'skein_router_requests_total{host="busy",code="502"}', values: 0+10x20}
  - {series: 'skein_router_requests_total{host="quiet",code="502"}', values: 0+1x20}
  promql_expr_test:
  - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="SkeinIngressErrors",host="failing"}', value: 1}
- name: a mirrored volume has one copy
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x20}
  - {series: 'skein_raft_is_leader{instance="n1"}', values: 1+0x20}
  - {series: 'skein_volume_mirror_desired_copies{persistentvolumeclaim="a"}', values: 2+0x20}
  - {series: 'skein_volume_mirror_current_copies{persistentvolumeclaim="a"}', values: 1+0x20}
  - {series: 'skein_volume_mirror_desired_copies{persistentvolumeclaim="b"}', values: 2+0x20}
  - {series: 'skein_volume_mirror_current_copies{persistentvolumeclaim="b"}', values: 2+0x20}
  promql_expr_test:
  - expr: *firing
    eval_time: 16m
    exp_samples:
    - {labels: '{alertname="SkeinMirrorDegraded"}', value: 1}
- name: a planned pause fires no alert for its project, but a stuck trial does
  interval: 1m
  input_series:
  - {series: 'skein_raft_term{job="skein"}', values: 1+0x30}
  - {series: 'skein_project_paused{namespace="shop"}', values: 1+0x15 0+0x15}
  - {series: 'skein_project_trial_stuck{namespace="shop"}', values: 0+0x15 1+0x15}
  - {series: 'kube_deployment_spec_replicas{namespace="shop",deployment="web"}', values: 1+0x30}
  - {series: 'kube_deployment_status_replicas_available{namespace="shop",deployment="web"}', values: 0+0x30}
  - {series: 'kube_job_failed{namespace="shop",job_name="migrate",condition="true"}', values: 1+0x30}
  - {series: 'kube_job_failed{namespace="wiki",job_name="migrate",condition="true"}', values: 1+0x30}
  - {series: 'skein_service_endpoints{namespace="shop",service="web",ready="true"}', values: 0+0x30}
  - {series: 'skein_service_endpoints{namespace="shop",service="web",ready="false"}', values: 1+0x30}
  - {series: 'skein_router_requests_total{namespace="shop",host="shop.test",code="503"}', values: 0+60x30}
  - {series: 'kube_pod_container_status_restarts_total{namespace="shop",pod="web-1"}', values: 0+1x15}
  promql_expr_test:
  - expr: *firing
    eval_time: 15m
    exp_samples:
    - {labels: '{alertname="SkeinJobFailed"}', value: 1}
  - expr: *firing
    eval_time: 30m
    exp_samples:
    - {labels: '{alertname="SkeinTrialStuck"}', value: 1}
    - {labels: '{alertname="SkeinJobFailed"}', value: 2}
    - {labels: '{alertname="SkeinDeploymentNotAvailable"}', value: 1}
    - {labels: '{alertname="SkeinServiceWithoutEndpoints"}', value: 1}
    - {labels: '{alertname="SkeinIngressErrors"}', value: 1}
