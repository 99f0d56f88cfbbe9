# Prometheus alerting rules. Every alert requires action, either immediately (severity: page) or this week (ticket).
# Every node needs a `site` label, as in prometheus.yml. See chaos/README.md for which faults trigger each alert.
groups:
  - name: regatta
    rules:
      - alert: RegattaSiteRefusesWrites
        # An unreachable node has no regatta_ready series and counts as 0. So does a ready one that holds writes or has a hung disk.
        expr: >-
          max by (site) (
            (
              regatta_ready{job="regatta"}
              unless regatta_site_holds_writes{job="regatta"} == 1
              unless on (instance) regatta_stalled{job="regatta", cause="disk"} == 1
            )
            or up{job="regatta"} * 0
          ) == 0
        for: 3m
        labels:
          severity: page
        annotations:
          summary: "Site {{ $labels.site }} is rejecting writes"
          description: >-
            No node in the site accepts writes to all tables. Writes at this site fail, and reads return stale data or errors. If
            this is the leader site, writes fail everywhere. Run `regatta status`, or check GET /readyz on each node.
          runbook: docs/how-to/operations.md#a-site-refuses-writes

      - alert: RegattaSiteIsStale
        # Follower sites only. RegattaSiteRefusesWrites covers the leader site, and RegattaNodeNotReady covers single nodes.
        # If the leader site runs Go Regatta, staleness is unknown, so check whether replication is interrupted instead.
        expr: >-
          count by (site) (
            (regatta_staleness_seconds{job="regatta"} > 10 and on (instance) regatta_ready{job="regatta"} == 1)
            or (
              regatta_replication_state{job="regatta", state=~"fenced|refused|leader_unreachable|leader_behind"} == 1
              unless on (instance) regatta_staleness_seconds{job="regatta"}
            )
          )
          and on (site) max by (site) (regatta_site_leads{job="regatta"}) == 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Site {{ $labels.site }} is serving stale data"
          description: >-
            The follower site is not keeping up with the leader site. Its clients are reading stale data, and their writes fail if
            the leader site is unreachable. Run `regatta status` to see which tables are affected and why.
          runbook: docs/how-to/operations.md#a-follower-site-lags

      - alert: RegattaTableIsMissing
        # The node may still be ready, because only requests to this table fail.
        expr: max by (site, table) (regatta_table_missing{job="regatta"}) == 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Table {{ $labels.table }} has not arrived at site {{ $labels.site }}"
          description: >-
            Reads from the table at this site fail or return data from before a restore, and the site can't back it up. A large
            table may just need more time. Run `regatta table list` to check progress or see why it has stalled.
          runbook: docs/how-to/operations.md#a-follower-site-lags

      - alert: RegattaTableIsDamaged
        expr: regatta_tables_damaged{job="regatta"} > 0
        for: 15m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} has a damaged table that it has not repaired"
          description: >-
            Some reads of the table fail on this node, and the node can't back it up. A large table may just need more time.
            Run `regatta status` to see what blocks the repair, and where a good copy is.
          runbook: docs/how-to/emergencies/damaged-table.md#if-the-repair-does-not-finish

      - alert: RegattaNodeNotReady
        expr: (regatta_ready{job="regatta"} or up{job="regatta"} * 0) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} at site {{ $labels.site }} is down or not ready"
          description: >-
            The other nodes keep running, but a three-node site can't survive another failure. Check the node's log and GET
            /readyz for the reason, then restart or replace the node.
          runbook: docs/how-to/operations.md#a-node-is-not-ready

      - alert: RegattaNodeStalled
        expr: regatta_stalled{job="regatta"} == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} at site {{ $labels.site }} makes no progress: {{ $labels.cause }}"
          description: >-
            The node is running, but it cannot serve current data or take writes. It stays ready if no other node of its site does
            better. Run `regatta status` for details.
          runbook: docs/how-to/operations.md#a-node-makes-no-progress

      - alert: RegattaNodesDisconnected
        # If one of them is down or has no leader, RegattaNodeNotReady fires instead.
        expr: >-
          max by (site) (regatta_unreachable_nodes{job="regatta"}) > 0
          unless on (site) min by (site) (regatta_ready{job="regatta"} or up{job="regatta"} * 0) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Nodes at site {{ $labels.site }} are running but cannot reach each other"
          description: >-
            The site may still be working, but it could lose its majority if another node or connection fails. Check for a
            firewall, a wrong address or an expired certificate. Run `regatta node list` to see all nodes and addresses.
          runbook: docs/how-to/operations.md#a-node-is-not-ready

      - alert: RegattaNodeRestarts
        expr: changes(process_start_time_seconds{job="regatta"}[15m]) > 2
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} at site {{ $labels.site }} has restarted {{ $value }} times in 15 minutes"
          description: >-
            The node keeps exiting, which leaves the site one node short. Check the end of its log for the reason. If there is
            none, the operating system killed it, usually for using too much memory.
          runbook: docs/how-to/operations.md#a-node-is-not-ready

      - alert: RegattaDiskLow
        expr: max by (site, node) (regatta_disk_low{job="regatta"}) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} at site {{ $labels.site }} is low on disk space"
          description: >-
            The node's free space is below disk.low-water-bytes. If this happens on a majority of nodes, the site rejects writes
            that add data. Free up space or give the node a larger disk.
          runbook: docs/how-to/operations.md#a-disk-fills-up

      - alert: RegattaRepairsRepeat
        expr: regatta_recent_repairs{job="regatta"} >= 3
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} at site {{ $labels.site }} has repaired damaged files {{ $value }} times within a day"
          description: >-
            The node's disk is probably failing. Each further repair waits longer, up to an hour. Replace the disk.
          runbook: docs/how-to/emergencies/node-lost.md#if-only-a-file-is-damaged

      - alert: RegattaDiskSlow
        expr: >-
          rate(regatta_raft_log_sync_duration_seconds_sum{job="regatta"}[5m])
          / rate(regatta_raft_log_sync_duration_seconds_count{job="regatta"}[5m]) > 0.05
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Disk writes on node {{ $labels.instance }} at site {{ $labels.site }} are taking {{ $value | humanizeDuration }}"
          description: >-
            Every write waits for a majority of nodes to sync it, so writes are slow when this node is the leader or another node
            is down. A healthy SSD takes less than 10 ms. Check the disk's health and what else is using it.
          runbook: docs/how-to/operations.md#a-disk-is-slow

      - alert: RegattaBackupIsOld
        # Twice the default of backup.interval.
        expr: min by (site) (regatta_backup_age_seconds{job="regatta"}) > 2 * 3600
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The newest backup of site {{ $labels.site }} is {{ $value | humanizeDuration }} old"
          description: >-
            If you lost every site now, you would lose all writes since that backup. Check the node's log to see why backups are
            failing. At a disconnected follower site, even new backups contain stale data.
          runbook: docs/how-to/backup.md#back-up-regularly

      - alert: RegattaClockSkew
        expr: max by (site) (regatta_clock_skew_seconds{job="regatta"}) > 60
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "A clock at site {{ $labels.site }} or its upstream is off by {{ $value | humanizeDuration }}"
          description: >-
            A node with a wrong clock may refuse valid certificates and tokens, and records wrong times. Run `regatta status` to see
            which clocks differ, and correct the wrong one.
          runbook: docs/how-to/operations.md#a-clock-is-wrong

      - alert: RegattaRevocationPending
        expr: max by (site) (regatta_revocations_pending{job="regatta"}) > 0
        labels:
          severity: page
        annotations:
          summary: "Site {{ $labels.site }} still accepts tokens or rules that a former leader site revoked"
          description: >-
            The revocations could not be reapplied automatically, for example because that would remove the last administrator.
            Run `regatta status` to list them.
          runbook: docs/how-to/security.md#after-a-forced-promotion

      - alert: RegattaCertificateExpires
        expr: regatta_certificate_not_after_seconds{job="regatta"} - time() < 7 * 24 * 3600
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The certificate {{ $labels.file }} on node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Once it expires, clients and other nodes will refuse to connect. It can be any certificate in that file. Replace it, or
            remove it if it is a CA that you no longer use. The node reloads the file automatically.
          runbook: docs/how-to/security.md#renew-certificates

      - alert: RegattaTokenExpires
        expr: min by (site) (regatta_token_expiry_seconds{job="regatta", used="true"}) - time() < 7 * 24 * 3600
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "A token that is used at site {{ $labels.site }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Its identity has no token that lasts longer. Once it expires, its calls are refused and its watches end.
            `regatta access list --credentials` shows whose it is.
          runbook: docs/how-to/security.md#rotate-a-token

      - alert: RegattaQuotaNearlyFull
        expr: max by (site, table) (regatta_table_quota_used_bytes{job="regatta"} / regatta_table_quota_bytes{job="regatta"}) >= 0.9
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Table {{ $labels.table }} uses {{ $value | humanizePercentage }} of its quota"
          description: >-
            Writes that would make it exceed the quota are refused. Delete keys, or raise the quota.
          runbook: docs/how-to/quotas.md#limit-the-size-of-a-table

      - alert: RegattaReleaseStuck
        # min: a single node that lags sees an outdated release.
        expr: min by (site, table, reason) (regatta_release_blocked{job="regatta"}) > 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "The release of table {{ $labels.table }} is stuck: {{ $labels.reason }}"
          description: >-
            Until this is resolved, sites may serve different content, and later changes have to wait. Run
            `regatta release status {{ $labels.table }}` to see what the release is waiting for.
          runbook: docs/how-to/monitoring.md#a-release-is-stuck

      - alert: RegattaReleaseAborted
        expr: max by (site, table) (regatta_release_aborted{job="regatta"}) > 0
        labels:
          severity: ticket
        annotations:
          summary: "The latest release of table {{ $labels.table }} was aborted"
          description: >-
            Reachable sites are back on the previous content, but the draft still has the change. Run
            `regatta release log {{ $labels.table }}` to see why, and correct the draft before the next release.
          runbook: docs/how-to/monitoring.md#a-release-was-aborted

      - alert: RegattaWebhookFailing
        expr: >-
          min by (site, table) (regatta_release_webhook_failing{job="regatta"}) > 0
          or min by (site, table) (delta(regatta_release_webhook_dropped{job="regatta"}[1h])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The webhook of table {{ $labels.table }} is missing events"
          description: >-
            Releases continue, but the receiver does not hear of them. Run `regatta release status {{ $labels.table }}` to see why.
          runbook: docs/how-to/release-evidence.md#webhook
