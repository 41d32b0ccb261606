# For `promtool test rules`: a master dies, is replaced, and the recovery waits to be acknowledged.
rule_files: [RULES]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'up{job="orchestray", instance="a"}', values: "1x40"}
      - {series: 'up{job="orchestray", instance="b"}', values: "1x4 0x36"}
      - {series: 'orchestray_healthy{job="orchestray", instance="a"}', values: "1x40"}
      - {series: 'orchestray_leader{job="orchestray", instance="a"}', values: "1x8 0x32"}
      - {series: 'orchestray_leader{job="orchestray", instance="b"}', values: "0x40"}
      - {series: 'orchestray_warnings{job="orchestray", instance="a"}', values: "0x4 2x36"}
      - {series: 'orchestray_cluster_writable{job="orchestray", instance="a", cluster="orders"}', values: "1x4 0x36"}
      - {series: 'orchestray_cluster_writable{job="orchestray", instance="a", cluster="users"}', values: "1x4 0x1 1x35"}
      - {series: 'orchestray_finding{job="orchestray", instance="a", cluster="orders", code="DeadMaster", server="db1:3306", severity="critical", meaning="It is dead."}', values: "_x4 1x36"}
      - {series: 'orchestray_finding{job="orchestray", instance="a", cluster="orders", code="FailoverHeldBackStructureWarning", severity="warning"}', values: "1x80"}
      - {series: 'orchestray_finding{job="orchestray", instance="a", cluster="users", code="ReplicaLaggingStructureWarning", severity="warning"}', values: "1x40"}
      - {series: 'orchestray_cluster_writable{job="orchestray", instance="a", cluster="in-downtime"}', values: "0x40"}
      - {series: 'orchestray_recoveries_unacknowledged{job="orchestray", instance="a", type="DeadMaster", result="failed"}', values: "_x4 1x36"}
      - {series: 'orchestray_recovery_held_back{job="orchestray", instance="a", cluster="orders", reason="master"}', values: "1x80"}
      - {series: 'orchestray_recovery_held_back{job="orchestray", instance="a", cluster="logs", reason="filter"}', values: "1x80"}
      - {series: 'orchestray_replication_lag_seconds{job="orchestray", instance="a", cluster="users"}', values: "90x40"}
    alert_rule_test:
      - {eval_time: 1m, alertname: OrchestrayNotWorking, exp_alerts: []}
      - {eval_time: 1m, alertname: MySQLClusterNotWritable, exp_alerts: []}
      - {eval_time: 45s, alertname: MySQLRecovered, exp_alerts: []}
      - eval_time: 3m
        alertname: OrchestrayNotWorking
        exp_alerts:
          - exp_labels: {severity: critical, job: orchestray, instance: b}
            exp_annotations:
              summary: "b does not work"
              description: "It does not answer, or /api/health there has an error that says why."
      - eval_time: 3m
        alertname: OrchestrayNobodyActs
        exp_alerts:
          - exp_labels: {severity: critical, job: orchestray}
            exp_annotations:
              summary: "0 nodes act, and there should be one"
              description: "Without an acting node no failed master is replaced. See /api/health on each node."
      - eval_time: 7m
        alertname: OrchestrayWarnings
        exp_alerts:
          - exp_labels: {severity: warning, job: orchestray, instance: a}
            exp_annotations:
              summary: "a has 2 warnings"
              description: "They are in Details.Warnings of /api/health there, each with what to do."
      - eval_time: 3m
        alertname: MySQLClusterNotWritable
        exp_alerts:
          - exp_labels: {severity: critical, job: orchestray, cluster: orders}
            exp_annotations:
              summary: "orders takes no writes"
              description: "`orchestray show orders` prints the reason and the remedy."
      - eval_time: 3m
        alertname: MySQLProblem
        exp_alerts:
          - exp_labels: {severity: critical, job: orchestray, cluster: orders, code: DeadMaster, server: "db1:3306", meaning: "It is dead."}
            exp_annotations:
              summary: "orders, db1:3306: It is dead."
              description: "`orchestray show orders` prints the reason and the remedy."
      - eval_time: 2m
        alertname: MySQLRecovered
        exp_alerts:
          - exp_labels: {severity: warning, job: orchestray, type: DeadMaster, result: failed}
            exp_annotations:
              summary: "1 recoveries of DeadMaster, result failed, wait for you"
              description: "`orchestray show` lists the clusters. Review each recovery, and acknowledge it."
      - eval_time: 16m
        alertname: MySQLNotProtected
        exp_alerts:
          - exp_labels: {severity: warning, job: orchestray, cluster: orders, reason: master}
            exp_annotations:
              summary: "The master of orders would not be replaced now (reason: master)"
              description: "`orchestray show orders` prints the reason and the remedy."
      - eval_time: 6m
        alertname: MySQLReplicationLag
        exp_alerts:
          - exp_labels: {severity: warning, job: orchestray, cluster: users}
            exp_annotations:
              summary: "A replica of users is 90 s behind"
              description: "`orchestray show users` prints the reason and the remedy."
