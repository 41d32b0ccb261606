# Alerts about orchestray and the clusters that it monitors. In prometheus.yml:
#
#   rule_files: [orchestray.rules.yml]
#   scrape_configs:
#     - job_name: orchestray
#       static_configs: [{targets: ["orc-1:3000", "orc-2:3000", "orc-3:3000"]}]
#
# All nodes report on all clusters, so alerts about clusters use the worst value that any node reports.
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

      - alert: OrchestrayWarnings
        expr: orchestray_warnings > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} warnings"
          description: "They are in Details.Warnings of /api/health there, each with what to do."

      - alert: MySQLClusterNotWritable
        expr: max by (job, cluster) (orchestray_cluster_writable) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.cluster }} takes no writes"
          description: "Its master is unreachable, read-only or offline. /api/replication-analysis has the reasons."

      - alert: MySQLProblem
        expr: max by (job, code, cluster) (orchestray_problems{code!~".*StructureWarning"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.code }} in {{ $labels.cluster }}"
          description: "It is not being recovered, or the recovery fails. /api/replication-analysis has the reasons."

      - alert: MySQLMasterUnprotected
        expr: max by (job, cluster) (orchestray_problems{code="UnprotectedMasterStructureWarning"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "The master of {{ $labels.cluster }} commits without a replica"
          description: "Automatic failover is off until a replica has caught up. Start, fix or rebuild one."

      - alert: MySQLRecovered
        expr: max by (job, type, result) (orchestray_recoveries_unacknowledged) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} recoveries of {{ $labels.type }}, result {{ $labels.result }}, wait for you"
          description: "Look at them in /api/audit-recovery, bring the old master back, and acknowledge them."

      - alert: MySQLNotProtected
        expr: max by (job, cluster, reason) (orchestray_recovery_held_back{reason!~"filter|replicas"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The master of {{ $labels.cluster }} would not be replaced now"
          description: "Reason: {{ $labels.reason }}. `orchestray rehearse {{ $labels.cluster }}` has the details."

      - alert: MySQLReplicationLag
        expr: max by (job, cluster) (orchestray_replication_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A replica of {{ $labels.cluster }} is {{ $value }} s behind"
          description: "A failover waits for it if it is promoted."
