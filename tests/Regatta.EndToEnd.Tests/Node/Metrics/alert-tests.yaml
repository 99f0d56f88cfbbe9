# For `promtool test rules`: the alerts and cases that no fault of the chaos suite fires.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="regatta", site="eu", instance="1"}', values: "1x20" }
      - { series: 'regatta_ready{job="regatta", site="eu", instance="1"}', values: "1x20" }
      - { series: 'regatta_site_holds_writes{job="regatta", site="eu", instance="1"}', values: "0x10 1x10" }
    promql_expr_test:
      - expr: count by (site) (ALERTS{alertname="RegattaSiteRefusesWrites", alertstate="firing"})
        eval_time: 10m
      - expr: count by (site) (ALERTS{alertname="RegattaSiteRefusesWrites", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{ labels: '{site="eu"}', value: 1 }]

  - interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="regatta", instance="fails"}'
        values: "0 0 180 180 300 300 420x60"
      - series: 'process_start_time_seconds{job="regatta", instance="is upgraded"}'
        values: "0x10 600x60"
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="RegattaNodeRestarts", alertstate="firing"})
        eval_time: 5m
      - expr: count by (instance) (ALERTS{alertname="RegattaNodeRestarts", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{instance="fails"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertname="RegattaNodeRestarts", alertstate="firing"})
        eval_time: 30m

  - interval: 1m
    input_series:
      - { series: 'regatta_table_missing{job="regatta", site="far", table="large", instance="1"}', values: "1x30" }
      - { series: 'regatta_table_missing{job="regatta", site="far", table="small", instance="1"}', values: "1x5 0x25" }
    promql_expr_test:
      - expr: count by (table) (ALERTS{alertname="RegattaTableIsMissing", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{table="large"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'regatta_tables_damaged{job="regatta", instance="stuck"}', values: "1x30" }
      - { series: 'regatta_tables_damaged{job="regatta", instance="repaired"}', values: "1x5 0x25" }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="RegattaTableIsDamaged", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{ labels: '{instance="stuck"}', value: 1 }]

  - interval: 2m
    input_series:
      - series: 'regatta_clock_skew_seconds{job="regatta", site="wrong", instance="1"}'
        values: "90x10"
      - series: 'regatta_clock_skew_seconds{job="regatta", site="corrected", instance="1"}'
        values: "0 0 0 0 90 90 0"
      - series: 'regatta_clock_skew_seconds{job="regatta", site="close", instance="1"}'
        values: "50x10"
    promql_expr_test:
      - expr: count by (site) (ALERTS{alertname="RegattaClockSkew", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{site="wrong"}', value: 1 }]

  - interval: 2m
    input_series:
      - series: 'regatta_backup_age_seconds{job="regatta", site="fails", instance="1"}'
        values: "0+120x100"
      # Another node has made the newest one.
      - series: 'regatta_backup_age_seconds{job="regatta", site="works", instance="1"}'
        values: "0+120x100"
      - series: 'regatta_backup_age_seconds{job="regatta", site="works", instance="2"}'
        values: "60x100"
    promql_expr_test:
      - expr: count by (site) (ALERTS{alertname="RegattaBackupIsOld", alertstate="firing"})
        eval_time: 1h55m
      - expr: count by (site) (ALERTS{alertname="RegattaBackupIsOld", alertstate="firing"})
        eval_time: 2h10m
        exp_samples: [{ labels: '{site="fails"}', value: 1 }]

  - interval: 2m
    input_series:
      # It expires in seven days and two hours.
      - series: 'regatta_certificate_not_after_seconds{job="regatta", file="node.crt"}'
        values: "612000x100"
    promql_expr_test:
      - expr: count by (file) (ALERTS{alertname="RegattaCertificateExpires", alertstate="firing"})
        eval_time: 1h55m
      - expr: count by (file) (ALERTS{alertname="RegattaCertificateExpires", alertstate="firing"})
        eval_time: 2h10m
        exp_samples: [{ labels: '{file="node.crt"}', value: 1 }]

  - interval: 2m
    input_series:
      - { series: 'regatta_token_expiry_seconds{job="regatta", site="uses it", used="true"}', values: "612000x100" }
      - { series: 'regatta_token_expiry_seconds{job="regatta", site="does not", used="false"}', values: "612000x100" }
    promql_expr_test:
      - expr: count by (site) (ALERTS{alertname="RegattaTokenExpires", alertstate="firing"})
        eval_time: 1h55m
      - expr: count by (site) (ALERTS{alertname="RegattaTokenExpires", alertstate="firing"})
        eval_time: 2h10m
        exp_samples: [{ labels: '{site="uses it"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'regatta_table_quota_bytes{job="regatta", site="eu", table="full"}', values: "100x10" }
      - { series: 'regatta_table_quota_used_bytes{job="regatta", site="eu", table="full"}', values: "90x10" }
      - { series: 'regatta_table_quota_bytes{job="regatta", site="eu", table="has room"}', values: "100x10" }
      - { series: 'regatta_table_quota_used_bytes{job="regatta", site="eu", table="has room"}', values: "89x10" }
    promql_expr_test:
      - expr: count by (table) (ALERTS{alertname="RegattaQuotaNearlyFull", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{table="full"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'regatta_site_leads{job="regatta", site="is cut off", instance="1"}', values: "0x20" }
      - { series: 'regatta_ready{job="regatta", site="is cut off", instance="1"}', values: "1x20" }
      - { series: 'regatta_staleness_seconds{job="regatta", site="is cut off", instance="1", table="a"}', values: "0+60x20" }
      - { series: 'regatta_staleness_seconds{job="regatta", site="is cut off", instance="1", table="b"}', values: "0+60x20" }
      - { series: 'regatta_site_leads{job="regatta", site="lacks a node", instance="2"}', values: "0x20" }
      - { series: 'regatta_ready{job="regatta", site="lacks a node", instance="2"}', values: "0x20" }
      - { series: 'regatta_staleness_seconds{job="regatta", site="lacks a node", instance="2", table="a"}', values: "0+60x20" }
      - { series: 'regatta_site_leads{job="regatta", site="follows Go Regatta", instance="3"}', values: "0x20" }
      - { series: 'regatta_replication_state{job="regatta", site="follows Go Regatta", instance="3", state="fenced"}', values: "1x20" }
    promql_expr_test:
      - expr: count by (site) (ALERTS{alertname="RegattaSiteIsStale", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{site="is cut off"}', value: 1 }, { labels: '{site="follows Go Regatta"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'regatta_revocations_pending{job="regatta", site="has one", instance="1"}', values: "0 0 1 1" }
      - { series: 'regatta_revocations_pending{job="regatta", site="has none", instance="2"}', values: "0x3" }
    promql_expr_test:
      - expr: count by (site) (ALERTS{alertname="RegattaRevocationPending", alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{site="has one"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'regatta_release_blocked{job="regatta", table="stuck", reason="deadline", instance="1"}', values: "1x12" }
      - { series: 'regatta_release_blocked{job="regatta", table="stuck", reason="interrupted", instance="1"}', values: "0x12" }
      - { series: 'regatta_release_blocked{job="regatta", table="just now", reason="deadline", instance="1"}', values: "0x11 1" }
      - { series: 'regatta_release_blocked{job="regatta", table="one node lags", reason="deadline", instance="1"}', values: "0x12" }
      - { series: 'regatta_release_blocked{job="regatta", table="one node lags", reason="deadline", instance="2"}', values: "1x12" }
      - { series: 'regatta_release_aborted{job="regatta", table="aborted", instance="1"}', values: "0x11 1" }
      - { series: 'regatta_release_aborted{job="regatta", table="released again", instance="1"}', values: "1x11 0" }
    promql_expr_test:
      - expr: count by (table) (ALERTS{alertname="RegattaReleaseStuck", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{table="stuck"}', value: 1 }]
      - expr: count by (table) (ALERTS{alertname="RegattaReleaseAborted", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{table="aborted"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'regatta_release_webhook_failing{job="regatta", table="down"}', values: "1x12" }
      - { series: 'regatta_release_webhook_failing{job="regatta", table="flaky"}', values: "1x5 0 1x5" }
      - { series: 'regatta_release_webhook_dropped{job="regatta", table="dropped"}', values: "0 3x11" }
      - { series: 'regatta_release_webhook_dropped{job="regatta", table="dropped long ago"}', values: "3x12" }
    promql_expr_test:
      - expr: count by (table) (ALERTS{alertname="RegattaWebhookFailing", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{ labels: '{table="down"}', value: 1 }, { labels: '{table="dropped"}', value: 1 }]
