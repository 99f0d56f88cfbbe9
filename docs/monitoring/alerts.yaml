# Alerts for Prometheus. Each one means that somebody has to do something: at once (severity page) or this week (ticket).
# They need the label `site` on every node, as in prometheus.yml. chaos/README.md shows which fault fires which alert.
groups:
  - name: regatta
    rules:
      - alert: RegattaSiteRefusesWrites
        # A node that does not answer has no regatta_ready, and counts as 0.
        expr: max by (site) (regatta_ready{job="regatta"} or up{job="regatta"} * 0) == 0
        for: 3m
        labels:
          severity: page
        annotations:
          summary: "Site {{ $labels.site }} refuses writes"
          description: >-
            No node of the site accepts writes to all tables. Clients there get errors for writes, and old data or errors for reads.
            If this is the leader site, nobody can write. Ask each node for the reason: GET /readyz.
          runbook: docs/how-to/operations.md#a-site-refuses-writes

      - alert: RegattaSiteIsStale
        # Only follower sites: at the leader site RegattaSiteRefusesWrites fires instead, and for one node RegattaNodeNotReady.
        # Under a leader site that runs Go Regatta the staleness is not known, only whether replication is interrupted.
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
          summary: "Site {{ $labels.site }} has old data"
          description: >-
            The follower site does not keep up with the leader site. Its clients read old data, and if the leader site is unreachable,
            their writes fail. The command `regatta site status` shows the tables and the reason.
          runbook: docs/how-to/operations.md#a-follower-site-lags

      - alert: RegattaTableIsMissing
        # The node may be ready: only the calls to this table fail.
        expr: max by (site, table) (regatta_table_missing{job="regatta"}) == 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Table {{ $labels.table }} has not arrived at site {{ $labels.site }}"
          description: >-
            Reads of the table fail there, or get the table from before a restore, and the site cannot back it up. A large table may need
            longer. The command `regatta site status` shows the progress, and the reason if there is none.
          runbook: docs/how-to/operations.md#a-follower-site-lags

      - alert: RegattaNodeNotReady
        expr: (regatta_ready{job="regatta"} or up{job="regatta"} * 0) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} of site {{ $labels.site }} is down or not ready"
          description: >-
            The other nodes go on, but a site of three nodes stops when it loses another one. The node's log and GET /readyz show the
            reason. Start the node again, or replace it.
          runbook: docs/how-to/operations.md#a-node-is-not-ready

      - alert: RegattaNodesDisconnected
        # If one of them is down or has no leader, RegattaNodeNotReady fires instead.
        expr: >-
          max by (site) (regatta_unreachable_nodes{job="regatta"}) > 0
          unless on (site) min by (site) (regatta_ready{job="regatta"} or up{job="regatta"} * 0) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Nodes of site {{ $labels.site }} run, but cannot reach each other"
          description: >-
            The site may go on, but can lose its majority when one more node or connection fails. Look for a firewall, a
            wrong address or an expired certificate. The command `regatta node list` shows all nodes and addresses.
          runbook: docs/how-to/operations.md#a-node-is-not-ready

      - alert: RegattaNodeRestarts
        expr: changes(process_start_time_seconds{job="regatta"}[15m]) > 2
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} of site {{ $labels.site }} has restarted {{ $value }} times in 15 minutes"
          description: >-
            The node starts, and ends again. Meanwhile the site has one node less. The end of the node's log shows the reason; if there is
            none, the system has killed it, usually for its memory.
          runbook: docs/how-to/operations.md#a-node-is-not-ready

      - alert: RegattaDiskLow
        expr: max by (site, node) (regatta_disk_low{job="regatta"}) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} of site {{ $labels.site }} is low on disk space"
          description: >-
            The node has less free space than disk.low-water-bytes. When a majority of the site's nodes is low, the site refuses writes that
            add data. Make space, or give the node a larger disk.
          runbook: docs/how-to/operations.md#a-disk-fills-up

      - alert: RegattaDiskSlow
        expr: >-
          rate(regatta_raft_log_sync_duration_seconds_sum{job="regatta"}[5m])
          / rate(regatta_raft_log_sync_duration_seconds_count{job="regatta"}[5m]) > 0.05
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The disk of node {{ $labels.instance }} of site {{ $labels.site }} needs {{ $value | humanizeDuration }} for a write"
          description: >-
            Every write waits until a majority of the nodes has synced it, so writes are slow when this node leads or another one is down.
            A healthy SSD needs less than 10 ms. Check the disk's health, and what else uses it.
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
            If all sites are lost now, all writes since then are lost, too. The node's log says why backups fail.
            At a follower site that is cut off, new backups have old data.
          runbook: docs/how-to/backup.md#back-up-regularly

      - alert: RegattaRevocationPending
        expr: max by (site) (regatta_revocations_pending{job="regatta"}) > 0
        labels:
          severity: page
        annotations:
          summary: "Site {{ $labels.site }} accepts tokens or rules that a former leader site has revoked"
          description: >-
            They were not revoked again automatically, for example because no administrator would remain. `regatta cluster status` names them.
          runbook: docs/how-to/security.md#after-a-forced-promotion

      - alert: RegattaCertificateExpires
        expr: regatta_certificate_not_after_seconds{job="regatta"} - time() < 7 * 24 * 3600
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The certificate {{ $labels.file }} of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Then clients and other nodes refuse to connect. Replace the files of the certificate; the node reads them again by itself.
          runbook: docs/how-to/security.md#renew-certificates
