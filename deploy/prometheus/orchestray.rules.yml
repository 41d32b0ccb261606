# Alerts about orchestray and the clusters that it monitors:
#
#   orchestray template alerts >/etc/prometheus/orchestray.rules.yml
#
# In prometheus.yml:
#
#   rule_files: [orchestray.rules.yml]
#   scrape_configs:
#     - job_name: orchestray
#       honor_labels: true  # or a target's own cluster label would replace ours
#       static_configs: [{targets: ["orc-1:3000", "orc-2:3000", "orc-3:3000"]}]
#
# All nodes report on all clusters, so alerts about clusters use the worst value that any node reports.
# They select on the severity of orchestray_finding, so a new kind of finding needs no new rule.
groups:
  - name: orchestray
    rules:
      - alert: OrchestrayNotWorking
        expr: up{job="orchestray"} == 0 or orchestray_healthy == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not work"
          description: "It does not answer, or /api/health there has an error that says why."

      - alert: OrchestrayNobodyActs
        expr: sum by (job) (orchestray_leader) != 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} nodes act, and there should be one"
          description: "Without an acting node no failed master is replaced. See /api/health on each node."

      - alert: OrchestrayCannotFailOver
        expr: max by (job, fault, meaning) (orchestray_node_fault)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "orchestray cannot fail over: {{ $labels.meaning }}"
          description: "`orchestray show` prints the fault and the remedy."

      - alert: OrchestrayNotScraped
        expr: absent(up{job="orchestray"}) and on () absent(orchestray_healthy)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no orchestray target, so no other alert can fire"
          description: "Check the job orchestray in prometheus.yml, and its service discovery."

      - alert: OrchestrayTargetVanished
        expr: >-
          count by (job) (up{job="orchestray"})
          < quantile_over_time(0.5, count by (job) (up{job="orchestray"})[2h:1m])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus scrapes fewer orchestray nodes than before: {{ $value }}"
          description: "Check the job's targets. If you have removed a node, this ends within an hour."

      - alert: OrchestrayWarnings
        expr: orchestray_warnings > 0 unless on (job) orchestray_node_fault
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} warnings"
          description: "They are in Details.Warnings of /api/health there, each with what to do."

      - alert: MySQLClusterNotWritable
        expr: >-
          max by (job, cluster) (orchestray_cluster_writable) == 0
          and on (job, cluster) orchestray_finding{severity="critical"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.cluster }} takes no writes"
          description: &show "`orchestray show {{ $labels.cluster }}` prints the reason and the remedy."

      - alert: MySQLProblem
        expr: >-
          max by (job, cluster, code, server, meaning)
          (orchestray_finding{severity="critical", code!="UnprotectedMasterStructureWarning"})
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: &finding "{{ $labels.cluster }}, {{ $labels.server }}: {{ $labels.meaning }}"
          description: *show

      - alert: MySQLMasterUnprotected
        expr: max by (job, cluster) (orchestray_finding{code="UnprotectedMasterStructureWarning"})
        labels:
          severity: critical
        annotations:
          summary: "The master of {{ $labels.cluster }} commits without a replica"
          description: *show

      - alert: MySQLWarning
        expr: >-
          max by (job, cluster, code, server, meaning)
          (orchestray_finding{severity="warning", code!~"(ReplicaLagging|FailoverHeldBack)StructureWarning"})
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: *finding
          description: *show

      - alert: MySQLRecovered
        expr: max by (job, type, result) (orchestray_recoveries_unacknowledged) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} recoveries of {{ $labels.type }}, result {{ $labels.result }}, wait for you"
          description: "`orchestray show` lists the clusters. Review each recovery, and acknowledge it."

      - alert: MySQLNotProtected
        expr: >-
          max by (job, cluster, reason) (orchestray_recovery_held_back)
          and on (job, cluster) orchestray_finding{code="FailoverHeldBackStructureWarning"}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The master of {{ $labels.cluster }} would not be replaced now (reason: {{ $labels.reason }})"
          description: *show

      - alert: MySQLReplicationLag
        expr: >-
          max by (job, cluster) (orchestray_replication_lag_seconds)
          and on (job, cluster) orchestray_finding{code="ReplicaLaggingStructureWarning"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A replica of {{ $labels.cluster }} is {{ $value }} s behind"
          description: *show
