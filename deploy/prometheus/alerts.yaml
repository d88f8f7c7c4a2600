# Prometheus rules for a cluster whose replicas are scraped as job `service-registry`.
# Read replicas need a job of their own, `service-registry-read`: they have no disk, and one that has gone is no fault.
# Severity page: act now, also at night. Severity ticket: it can wait until morning.
# `runbook` names the section of the manual that says what to do. `registry docs PATH` shows it without a network.
# Alerts of a service also have the label `owner`, and `service_runbook` and `runbook_url`, from its metadata.
# If the targets have a label `owner` too, Prometheus renames ours to `exported_owner`; theirs stands in where ours is empty.
groups:
  - name: service-registry
    rules:
      - alert: RegistryHasNoLeader
        # If all replicas are down, no metric of theirs is left. `up` still has their targets. If only the leader cannot be
        # scraped, the others still hear it.
        expr: >-
          (sum by (job) (registry_raft_is_leader{job="service-registry"}) or 0 * sum by (job) (up{job="service-registry"})) == 0
          unless min by (job) (registry_raft_contact_age_seconds{job="service-registry"}) < 5
        for: 10s
        labels:
          severity: page
        annotations:
          summary: No replica leads. Writes and reads of keys fail; reads of services work where a replica runs
          try: "`registry doctor` names the replicas that are missing. Start a majority of them again, with their data."
          runbook: docs/operations/on-call.md#no-replica-leads
      - alert: RegistryBeganEmpty
        # A first installation is new, too, but Prometheus has seen no higher index before it.
        expr: >-
          max by (job) (registry_cluster_new{job="service-registry"}) == 1
          and max by (job) (registry_raft_applied_index{job="service-registry"})
          < max by (job) (max_over_time(registry_raft_applied_index{job="service-registry"}[1d]))
        for: 1m
        labels:
          severity: page
        annotations:
          summary: The replicas have founded a new cluster on empty disks; the former catalog is gone
          try: Restore a snapshot, or wait for the services to register again.
          runbook: docs/operations/on-call.md#the-cluster-began-again-with-empty-disks
      - alert: RegistryReplicaAlone
        # A replica that has not heard any leader since its start has no contact age.
        expr: registry_raft_contact_age_seconds{job="service-registry"} > 5 or (registry_raft_is_leader{job="service-registry"} == 0 unless registry_raft_contact_age_seconds{job="service-registry"})
        for: 30s
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} hears no leader, so its answers are out of date"
          try: Check the network between this replica and the others; `registry doctor` says which of them it cannot reach.
          runbook: docs/operations/on-call.md#a-replica-hears-no-leader
      - alert: RegistryReplicaLags
        expr: registry_degraded{job="service-registry", code="lagging"} > 0
        for: 30s
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} has fallen more than 10 s behind the leader, so its answers are old"
          try: Check whether its network, its disk or its processor is too slow.
          runbook: docs/operations/on-call.md#a-replica-lags
      - alert: RegistryReadReplicaStale
        # A cluster without a leader has its page already.
        expr: >-
          max by (job, instance) (registry_read_replica_has_feeder{job="service-registry-read"} == 0 or registry_raft_caught_up{job="service-registry-read"} == 0
            or registry_raft_contact_age_seconds{job="service-registry-read"} > 5 or registry_raft_lag_seconds{job="service-registry-read"} > 10)
          unless on () ALERTS{job="service-registry", alertname="RegistryHasNoLeader"}
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "The read replica {{ $labels.instance }} has no feeder or lags, so its answers are old"
          try: "`registry doctor --url` with its address says why. It holds no data, so you may replace it."
          runbook: docs/operations/on-call.md#a-read-replica-is-stale
      - alert: RegistryReadReplicasUnfed
        # Only those count that have caught up once: the others are not ready, and so have no clients.
        expr: >-
          max by (job) (registry_read_replica_has_feeder{job="service-registry-read"} and registry_raft_caught_up{job="service-registry-read"} == 1) == 0
          unless on () ALERTS{job="service-registry", alertname="RegistryHasNoLeader"}
        for: 1m
        labels:
          severity: page
        annotations:
          summary: No read replica has a feeder. Their clients get old answers, and their writes and heartbeats fail
          try: Check that they reach the members' Raft port, and that their read key or certificate matches the members'.
          runbook: docs/operations/on-call.md#a-read-replica-is-stale
      - alert: RegistryReplicaDown
        expr: up{job="service-registry"} == 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} does not answer; in a cluster of three, the next failure stops all writes"
          try: "Start it again on its data directory. If its data is lost, ask `registry doctor` before you start it empty."
          runbook: docs/operations/on-call.md#a-replica-is-down
      - alert: RegistryReplicaRestarts
        # A replica whose disk fails exits, and its supervisor restarts it. Between two scrapes nothing else shows that.
        expr: changes(process_start_time_seconds{job=~"service-registry(-read)?"}[1h]) > 3
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} has restarted more than three times in the last hour"
          try: "Search its log for `Replica must end`, which gives the reason."
          runbook: docs/operations/on-call.md#a-replica-keeps-restarting
      - alert: RegistryReplicaNotReady
        # A replica that hears no leader has an alert of its own.
        expr: registry_raft_caught_up{job="service-registry"} == 0 and registry_raft_contact_age_seconds{job="service-registry"} < 5
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} hears the leader, but does not catch up, so it answers no reads"
          try: "`registry doctor` says what it waits for."
          runbook: docs/operations/on-call.md#a-replica-does-not-start-or-does-not-become-ready
      - alert: RegistryReplicaDegraded
        # Every problem that a replica knows of itself, except those that have an alert of their own here.
        expr: registry_degraded{job=~"service-registry(-read)?", code!~"leader_silent|lagging|joining|disk_low|evictions_held|checks_late|logs_not_shipped|(http|raft)_certificate_ends"} > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} has a problem: {{ $labels.code }}"
          try: "`registry doctor` says what that means, and what to do."
          runbook: docs/operations/on-call.md#a-replica-has-a-problem
      - alert: RegistryTokensDiffer
        # Each replica compares itself with the peers that it hears, except those before 0.5.0. Only the replicas that differ
        # from most of them alert. A new file needs some minutes to reach all.
        expr: avg without (peer) (registry_tokens_differ{job=~"service-registry(-read)?"}) > 0.5
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The tokens of {{ $labels.instance }} differ from those of other replicas, so a revoked token may still work"
          try: Copy the right tokens file to every replica.
          runbook: docs/operations/on-call.md#the-tokens-of-the-replicas-differ
      - alert: RegistryReplicaNotWatched
        # Where targets are discovered, as in Kubernetes, a lost replica has no `up` any more.
        expr: count by (job) (up{job="service-registry"}) < max by (job) (count by (job, instance) (registry_raft_peer_up{job="service-registry"})) + 1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The cluster has more replicas than the {{ $value }} that Prometheus scrapes, so the others raise no alerts"
          try: "`registry status` shows all members. Start the missing replica again, or add it to the scrape job."
          runbook: docs/operations/on-call.md#a-replica-is-down
      - alert: RegistryNotWatched
        expr: absent(up{job="service-registry"})
        for: 5m
        labels:
          severity: page
        annotations:
          summary: Prometheus knows no replica, so no other alert of the registry can fire
          try: Check that replicas run, and that the scrape job is called service-registry.
          runbook: docs/operations/on-call.md#prometheus-knows-no-replica
      - alert: RegistryOutcomesUnknown
        expr: sum by (instance) (rate(registry_proposals_total{job=~"service-registry(-read)?", result="outcome_unknown"}[5m])) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Writes at {{ $labels.instance }} end without an answer from the cluster"
          try: Look for a slow disk and for frequent elections; `registry status --watch` shows the disks, and `registry_raft_term` the elections.
          runbook: docs/operations/on-call.md#writes-end-with-an-unknown-outcome
      - alert: RegistryDiskSlow
        expr: increase(registry_raft_slow_syncs_total{job="service-registry"}[10m]) > 3
        labels:
          severity: ticket
        annotations:
          summary: "The disk of {{ $labels.instance }} needs more than 0.3 s for some syncs, so writes may be slow"
          try: Find the other programs that write there, or give the data directory a disk of its own.
          runbook: docs/operations/on-call.md#a-disk-is-slow
      - alert: RegistryDiskNearlyFull
        # It stays for an hour if the replica exits because of it.
        expr: >-
          min by (job, instance) (last_over_time(registry_raft_disk_free_bytes{job="service-registry"}[1h])) < 256 * 1024 * 1024
          or min by (job, instance) (last_over_time(registry_raft_disk_free_inodes{job="service-registry"}[1h])) < 1000
          or max by (job, instance) (registry_degraded{job="service-registry", code="disk_low"}) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} has little room left on its disk (bytes, inodes or a quota); when that runs out, it refuses writes"
          try: Make room on that disk, but delete nothing in the data directory; or give it a larger volume.
          runbook: docs/operations/on-call.md#a-disk-is-nearly-full
      - alert: RegistryDiskNotChecked
        expr: up{job="service-registry"} == 1 unless registry_raft_disk_free_bytes{job="service-registry"}
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} does not know how much space its disk has left, so no alert fires when the disk is full"
          try: "Its log says why: `Could not check the free disk space`. Look at the disk of its data directory."
          runbook: docs/operations/on-call.md#a-disk-is-nearly-full
      - alert: RegistryDiskWentBack
        # It is found at the start, and may be over within a second. So this stays for a day.
        expr: registry_raft_rollbacks_found_total{job="service-registry"} > 0 and on (job, instance) time() - process_start_time_seconds{job="service-registry"} < 86400
        labels:
          severity: ticket
        annotations:
          summary: "The disk of {{ $labels.instance }} held an older state than before, as after the restore of a machine's image"
          try: "Find out what put the old state there. `registry doctor` says whether something is lost."
          runbook: docs/operations/on-call.md#a-disk-went-back-in-time
      - alert: RegistryNotBackedUp
        # The time is lost when all replicas restart, so an alert that has fired also stays until there is a new
        # snapshot. What curl or an older `registry` has read counts, too, although it may not have been stored.
        expr: >-
          (max by (job) (max_over_time(registry_snapshot_saved_timestamp_seconds{job="service-registry"}[3d]) > 0)
          or max by (job) (max_over_time(ALERTS{alertname="RegistryNotBackedUp", alertstate="firing", job="service-registry"}[1d])))
          unless max by (job) (max_over_time(registry_snapshot_saved_timestamp_seconds{job="service-registry"}[3d])) > time() - 26 * 3600
        labels:
          severity: ticket
        annotations:
          summary: The last snapshot was saved more than a day ago
          try: "Run `registry snapshot save` by hand: it says why it fails. In Kubernetes read the log of the job service-registry-backup."
          runbook: docs/operations/on-call.md#no-snapshot-was-saved-for-a-day
      - alert: RegistryNeverBackedUp
        expr: >-
          count by (job) (up{job="service-registry"})
          unless max by (job) (max_over_time(registry_snapshot_saved_timestamp_seconds{job="service-registry"}[3d])) > 0
          unless max by (job) (max_over_time(ALERTS{alertname="RegistryNotBackedUp", alertstate="firing", job="service-registry"}[1d]))
        for: 1d
        labels:
          severity: ticket
        annotations:
          summary: No snapshot was ever saved, as far as Prometheus knows
          try: "Run `registry snapshot save` every hour, and check that this job works. If you need no backups, silence this alert."
          runbook: docs/operations/on-call.md#no-snapshot-was-saved-for-a-day
      - alert: RegistryStrangersAtRaftPort
        expr: increase(registry_raft_links_rejected_total{job="service-registry"}[10m]) > 10
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} rejects connections to its Raft port"
          try: "Its log names their addresses: a replica with another key or member list, or a program that should not reach the port."
          runbook: docs/operations/on-call.md#strangers-connect-to-the-raft-port
      - alert: RegistryCertificateEnds
        # It stays for a day if the certificate expires and Prometheus can no longer read the metrics.
        expr: last_over_time(registry_certificate_ends_soon{job="service-registry"}[1d]) > 0 or registry_certificate_ends_soon{job="service-registry-read"} > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The certificate of {{ $labels.instance }} for its {{ $labels.purpose }} port expires soon, or has expired"
          try: Replace the certificate and its private key; no restart is needed.
          runbook: docs/operations/security.md#renew-the-certificates
      - alert: RegistryEvictionsHeld
        # Finished jobs and drained machines fall silent, too. A leader of 0.3.0 does not count the others, so its holds all page.
        expr: >-
          max by (job) (registry_evictions_held{job="service-registry"}
            unless on (job, instance) registry_leases_silent{job="service-registry"} < 5) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: Many services went silent at once, or cannot reach the registry
          try: Check the network between the services and the registry; they stay listed for one more TTL.
          runbook: docs/operations/on-call.md#many-services-went-silent-at-once
      - record: registry:chosen_replica
        # All replicas show the same services, unless one is behind. So the alerts of services read one replica: the leader,
        # else a follower that hears it, else the one that knows most. Replicas of 0.3.0 lack `registry_services_in_state`
        # and most other metrics of services, so they come after the current ones. If several clusters share the job, each
        # leader counts; the annotations below take the first answer.
        expr: >-
          registry_raft_applied_index{job="service-registry"} and on (job, instance) registry_services_in_state{job="service-registry"}
            and on (job, instance) registry_raft_is_leader{job="service-registry"} == 1
          or on (job) topk by (job) (1, registry_raft_applied_index{job="service-registry"} and on (job, instance) (
            registry_services_in_state{job="service-registry"}
              and on (job, instance) registry_raft_contact_age_seconds{job="service-registry"} < 5
              unless on (job, instance) registry_degraded{job="service-registry", code="lagging"}
            or on (job) registry_raft_caught_up{job="service-registry"} == 1 and registry_raft_is_leader{job="service-registry"} == 1
            or on (job) registry_raft_caught_up{job="service-registry"} == 1))
      - alert: RegistryServiceDown
        # A change of a label would resolve the alert and begin another one. So this rule and the next five take `owner` from
        # their own alert once there is one, and name the problem only in the annotations. An alert that fires stays while no
        # replica can be read, but only for 15 minutes after the job has lost its last target. This one also stays for three
        # minutes after the service is back, in case it fails again. Failing calls count from any replica, as one that has just
        # started needs a minute to see them.
        expr: >-
          max by (job, service_name, owner) (
            (ALERTS{job="service-registry", alertname="RegistryServiceDown"}
              or on (job, service_name) label_replace(
                registry_service_contact{job="service-registry"} and on (job, instance) registry:chosen_replica,
                "owner", "$1", "exported_owner", "(.+)")
              or on (job, service_name) registry_service_down{job="service-registry"})
            and on (job, service_name) (registry_service_down{job="service-registry"} and on (job, instance) registry:chosen_replica)
            or ALERTS{job="service-registry", alertname="RegistryServiceDown", alertstate="firing"}
              and on (job, service_name) (registry_service_was_down{job="service-registry"} and on (job, instance) registry:chosen_replica
                or max_over_time(registry_service_problem{job="service-registry", state="down", problem="calls_fail"}[3m])
                  unless on (job, service_name) registry_service_expected_instances{job="service-registry"} == 0)
            or ALERTS{job="service-registry", alertname="RegistryServiceDown", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 30s
        labels:
          severity: page
        annotations:
          summary: >-
            The service {{ $labels.service_name }}
            {{ if query (printf "registry_service_was_down{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica" $labels.job $labels.service_name) -}}
            was down, and is back; this alert resolves if it stays up for three minutes
            {{- else if query (printf "registry_service_problem{job=%q, service_name=%q, state='down', problem='calls_fail'}" $labels.job $labels.service_name) -}}
            is down: its instances are listed, but nearly all calls fail
            {{- range query (printf "topk(1, registry_service_given_up_ratio{job=%q, service_name=%q} >= 0.05 and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            ; callers give up {{ humanizePercentage .Value }} of them{{ end }}
            {{- range query (printf "topk(1, registry_service_commonest_error{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            ; most often: {{ .Labels.result | reReplaceAll "^([0-9])" "status $1" | reReplaceAll "_" " " }}{{ end }}
            {{- else if query (printf "registry_service_problem{job=%q, service_name=%q, problem='crashing'} and on (job, instance) registry:chosen_replica" $labels.job $labels.service_name) -}}
            keeps crashing
            {{- else if query (printf "registry_service_problem{job=%q, service_name=%q, problem='unrouted'} and on (job, instance) registry:chosen_replica" $labels.job $labels.service_name) -}}
            is down for callers that follow policies: its policy leads to no instance
            {{- else if query (printf "registry_service_problem{job=%q, service_name=%q, state='down', problem='failed_over'} and on (job, instance) registry:chosen_replica unless on (job, instance, service_name) registry_service_problem{problem='missed'}" $labels.job $labels.service_name) -}}
            is down here, and the link to the datacenter that takes its calls is broken
            {{- else if query (printf "max_over_time(registry_service_problem{job=%q, service_name=%q, state='down', problem='calls_fail'}[3m]) unless on (job, service_name) registry_service_down" $labels.job $labels.service_name) -}}
            was down, as its calls failed; this alert resolves if that does not recur for three minutes
            {{- else -}}
            is down: callers get no instance
            {{- end }}
          try: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            Its likely cause is the service {{ .Labels.cause }}.
            {{ end }}{{ range query (printf "topk(1, registry_service_down_together{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            {{ .Value }} services went down within one minute: `registry doctor` looks for a common cause.
            {{ end }}{{ range query (printf "topk(1, registry_service_commonest_error{job=%q, service_name=%q, result=~'hung|timeout'} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            If its calls are meant to wait, as long polls or slow reports do, set `may_wait_ms` in its policy.
            {{ end }}`registry why {{ $labels.service_name }}` says since when, why, and who calls it.
          likely_cause: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.cause }}{{ end }}
          runbook: docs/operations/on-call.md#a-service-is-down
          service_runbook: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook }}{{ end }}
          runbook_url: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook_url }}{{ end }}
      - alert: RegistryServiceHasNoLeader
        # A hand-over, or the delay after a restore, takes a minute at most. A service that is down has its page already.
        expr: >-
          max by (job, service_name, owner) (
            (ALERTS{job="service-registry", alertname="RegistryServiceHasNoLeader"}
              or on (job, service_name) label_replace(
                registry_service_contact{job="service-registry"} and on (job, instance) registry:chosen_replica,
                "owner", "$1", "exported_owner", "(.+)")
              or on (job, service_name) registry_service_problem{job="service-registry", problem="no_leader"})
            and on (job, service_name)
              (registry_service_problem{job="service-registry", state="degraded", problem="no_leader"} and on (job, instance) registry:chosen_replica)
            or ALERTS{job="service-registry", alertname="RegistryServiceHasNoLeader", alertstate="firing"}
              and on (job, service_name) (registry_service_problem{job="service-registry", problem="no_leader"} and on (job, instance) registry:chosen_replica)
            or ALERTS{job="service-registry", alertname="RegistryServiceHasNoLeader", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 3m
        labels:
          severity: page
        annotations:
          summary: "The service {{ $labels.service_name }} holds elections, but has no leader"
          try: "`registry why {{ $labels.service_name }}` says which instance led last, why that ended, and what to do."
          runbook: docs/operations/on-call.md#a-service-has-no-leader
          service_runbook: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook }}{{ end }}
          runbook_url: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook_url }}{{ end }}
      - alert: RegistryServiceCallsFail
        # A share of errors near the limit dips below it now and then, so this looks back. A service has one ticket at a time:
        # this one or the next, whichever fires first.
        expr: >-
          max by (job, service_name, owner) (
            (ALERTS{job="service-registry", alertname="RegistryServiceCallsFail"}
              or on (job, service_name) label_replace(
                registry_service_contact{job="service-registry"} and on (job, instance) registry:chosen_replica,
                "owner", "$1", "exported_owner", "(.+)")
              or on (job, service_name) registry_service_problem{job="service-registry"})
            and on (job, service_name)
              (max_over_time(registry_service_problem{job="service-registry", state="degraded", problem="calls_fail"}[3m]) and on (job, instance) registry:chosen_replica)
            unless on (job, service_name) ALERTS{job="service-registry", alertname="RegistryServiceDegraded", alertstate="firing"}
            or ALERTS{job="service-registry", alertname="RegistryServiceCallsFail", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: >-
            Calls to the service {{ $labels.service_name }} keep failing
            {{- range query (printf "topk(1, registry_service_error_ratio{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            : {{ humanizePercentage .Value }} in the last minute{{ end }}
            {{- range query (printf "topk(1, registry_service_given_up_ratio{job=%q, service_name=%q} >= 0.05 and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            , and callers give up another {{ humanizePercentage .Value }}{{ end }}
            {{- range query (printf "topk(1, registry_service_commonest_error{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            ; most often: {{ .Labels.result | reReplaceAll "^([0-9])" "status $1" | reReplaceAll "_" " " }}{{ end }}
          try: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            Its likely cause is the service {{ .Labels.cause }}.
            {{ end }}{{ range query (printf "topk(1, registry_service_commonest_error{job=%q, service_name=%q, result=~'hung|timeout'} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            If its calls are meant to wait, as long polls or slow reports do, set `may_wait_ms` in its policy.
            {{ end }}`registry why {{ $labels.service_name }}` names the callers with the most errors.
          likely_cause: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.cause }}{{ end }}
          runbook: docs/operations/on-call.md#calls-to-a-service-fail
          service_runbook: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook }}{{ end }}
          runbook_url: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook_url }}{{ end }}
      - alert: RegistryServiceDegraded
        # Instances that are cut off may have a ticket already, a failover has one, and a missing leader has a page. Once this
        # one fires, it stays while the service has any problem.
        expr: >-
          max by (job, service_name, owner) (
            (ALERTS{job="service-registry", alertname="RegistryServiceDegraded"}
              or on (job, service_name) label_replace(
                registry_service_contact{job="service-registry"} and on (job, instance) registry:chosen_replica,
                "owner", "$1", "exported_owner", "(.+)")
              or on (job, service_name) registry_service_problem{job="service-registry"})
            and on (job, service_name) (
              (registry_service_problem{job="service-registry", state="degraded", problem!~"cut_off|no_leader|failed_over"}
                or registry_service_problem{job="service-registry", problem="cut_off"}
                unless on (job) ALERTS{job="service-registry", alertname="RegistryBreakersStayOpen", alertstate="firing"})
              and on (job, instance) registry:chosen_replica)
            unless on (job, service_name) ALERTS{job="service-registry", alertname="RegistryServiceCallsFail", alertstate="firing"}
            or ALERTS{job="service-registry", alertname="RegistryServiceDegraded", alertstate="firing"}
              and on (job, service_name) (registry_service_problem{job="service-registry"} and on (job, instance) registry:chosen_replica)
            or ALERTS{job="service-registry", alertname="RegistryServiceDegraded", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: >-
            The service {{ $labels.service_name }} is degraded
            {{- range $place, $one := query (printf "max by (problem) (registry_service_problem{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) | sortByLabel "problem" -}}
            {{ if $place }},{{ else }}:{{ end }} {{ $one.Labels.problem | reReplaceAll "_" " " }}{{ end }}
          try: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            Its likely cause is the service {{ .Labels.cause }}.
            {{ end }}{{ range query (printf "topk(1, registry_service_commonest_error{job=%q, service_name=%q, result=~'hung|timeout'} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            If its calls are meant to wait, as long polls or slow reports do, set `may_wait_ms` in its policy.
            {{ end }}`registry why {{ $labels.service_name }}` says what is wrong, and what to do.
          likely_cause: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.cause }}{{ end }}
          runbook: docs/operations/on-call.md#a-service-is-degraded
          service_runbook: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook }}{{ end }}
          runbook_url: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook_url }}{{ end }}
      - alert: RegistryServiceSlow
        # This looks back, as the share of slow calls may dip. A service whose calls fail has an alert already.
        expr: >-
          max by (job, service_name, owner) (
            (ALERTS{job="service-registry", alertname="RegistryServiceSlow"}
              or on (job, service_name) label_replace(
                registry_service_contact{job="service-registry"} and on (job, instance) registry:chosen_replica,
                "owner", "$1", "exported_owner", "(.+)")
              or on (job, service_name) registry_service_slow{job="service-registry"})
            and on (job, service_name)
              (max_over_time(registry_service_slow{job="service-registry"}[3m]) and on (job, instance) registry:chosen_replica)
            unless on (job, service_name) ALERTS{job="service-registry", alertname=~"RegistryService(Down|CallsFail)", alertstate="firing"}
            or ALERTS{job="service-registry", alertname="RegistryServiceSlow", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: >-
            The service {{ $labels.service_name }} is slow
            {{- range query (printf "topk(1, registry_service_latency_seconds{job=%q, service_name=%q, percentile='95'} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            : p95 {{ humanizeDuration .Value }}{{ end }}
            {{- range query (printf "topk(1, registry_service_usual_latency_seconds{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            , usually {{ humanizeDuration .Value }}{{ end }}
          try: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) -}}
            Its likely cause is the service {{ .Labels.cause }}.
            {{ end }}`registry why {{ $labels.service_name }}` says since when, and what to do.
          likely_cause: >-
            {{ range query (printf "topk(1, registry_service_likely_cause{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.cause }}{{ end }}
          runbook: docs/operations/on-call.md#a-service-is-slow
          service_runbook: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook }}{{ end }}
          runbook_url: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook_url }}{{ end }}
      - alert: RegistryServiceFailedOver
        # While 20 or more are failed over to one datacenter, the next rule stands for those that have no ticket yet.
        expr: >-
          max by (job, service_name, owner) (
            (ALERTS{job="service-registry", alertname="RegistryServiceFailedOver"}
              or on (job, service_name) label_replace(
                registry_service_contact{job="service-registry"} and on (job, instance) registry:chosen_replica,
                "owner", "$1", "exported_owner", "(.+)")
              or on (job, service_name) registry_service_failed_over{job="service-registry"})
            and on (job, service_name) (
              registry_service_failed_over{job="service-registry"} and on (job, instance) registry:chosen_replica
              unless on (job, instance, to) registry_services_failed_over{job="service-registry"} >= 20)
            or ALERTS{job="service-registry", alertname="RegistryServiceFailedOver", alertstate="firing"}
              and on (job, service_name)
                (registry_service_problem{job="service-registry", problem="failed_over"} and on (job, instance) registry:chosen_replica)
            or ALERTS{job="service-registry", alertname="RegistryServiceFailedOver", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: >-
            The service {{ $labels.service_name }} is failed over
            {{- range query (printf "topk(1, registry_service_failed_over{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}
            to {{ .Labels.to }}{{ end }}
          try: "`registry why {{ $labels.service_name }}` says what has happened to its instances here."
          runbook: docs/operations/on-call.md#a-service-is-failed-over
          service_runbook: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook }}{{ end }}
          runbook_url: >-
            {{ range query (printf "topk(1, registry_service_contact{job=%q, service_name=%q} and on (job, instance) registry:chosen_replica)" $labels.job $labels.service_name) }}{{ .Labels.runbook_url }}{{ end }}
      - alert: RegistryManyFailedOver
        expr: >-
          max by (job, to) (registry_services_failed_over{job="service-registry"} >= 20 and on (job, instance) registry:chosen_replica
            or ALERTS{job="service-registry", alertname="RegistryManyFailedOver", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "20 or more services are failed over to {{ $labels.to }}"
          try: "`registry why @{{ $labels.to }}` counts them, and `registry doctor` looks for a common cause."
          runbook: docs/operations/on-call.md#a-service-is-failed-over
      - alert: RegistryOutagesLeftOut
        expr: >-
          max by (job) (registry_services_left_out{job="service-registry", state="down"} > 0 and on (job, instance) registry:chosen_replica
            or ALERTS{job="service-registry", alertname="RegistryOutagesLeftOut", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 30s
        labels:
          severity: page
        annotations:
          summary: More than 200 services are down, and the others have no alert of their own
          try: "`registry services` lists them. Dismiss those that are retired, so that new outages get an alert again."
          runbook: docs/operations/on-call.md#services-have-no-alert-of-their-own
      - alert: RegistryDegradedLeftOut
        expr: >-
          max by (job) (registry_services_left_out{job="service-registry", state="degraded"} > 0 and on (job, instance) registry:chosen_replica
            or ALERTS{job="service-registry", alertname="RegistryDegradedLeftOut", alertstate="firing"}
              unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
              and on (job) count_over_time(up{job="service-registry"}[15m]))
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: More services are degraded than have metrics, and the others have no alert of their own
          try: "`registry services` lists them. The setting `metrics.max_services` gives more of them metrics."
          runbook: docs/operations/on-call.md#services-have-no-alert-of-their-own
      - alert: RegistrySyncOutdated
        # Only the leader's number counts: a replica that is cut off hears no heartbeats.
        expr: >-
          max by (job, sync) (registry_sync_age_seconds{job="service-registry", sync!~"@.+"} and on (job, instance) registry_raft_is_leader{job="service-registry"} == 1) > 60
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "The sync {{ $labels.sync }} is gone or cannot read its source, so its copies may be outdated"
          try: "`registry sync list` says which of the two, and what to do."
          runbook: docs/operations/on-call.md#a-sync-is-stale-or-gone
      - alert: RegistryLinkBroken
        # A link is the sync `@DATACENTER`. If callers depend on a broken one, their services or the next rule page.
        expr: >-
          max by (job, sync) (registry_sync_age_seconds{job="service-registry", sync=~"@.+"} and on (job, instance) registry_raft_is_leader{job="service-registry"} == 1) > 60
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "The link {{ $labels.sync }} is gone or cannot read the other datacenter, so its copies may be outdated"
          try: "`registry why {{ $labels.sync }}` says which of the two, and what to do."
          runbook: docs/operations/on-call.md#a-link-is-broken
      - alert: RegistryNeededLinkBroken
        # A service that runs only in the other datacenter is never down here. It is not counted once its copies have expired,
        # so the alert stays for as long as the link is broken. The youngest age counts, as a replica may be cut off.
        expr: >-
          min by (job, sync) (registry_sync_age_seconds{job="service-registry", sync=~"@.+"}) > 60
          and on (job, sync) (ALERTS{job="service-registry", alertname="RegistryNeededLinkBroken"}
            or max_over_time(registry_link_services_needed{job="service-registry"}[5m]) > 0)
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "The link {{ $labels.sync }} is broken, and callers here need it: they get no instance once its copies expire"
          try: "`registry why {{ $labels.sync }}` says until when the copies stay, and what to do."
          runbook: docs/operations/on-call.md#a-link-is-broken
      - record: registry:totals
        # While no current replica can be read, the last numbers stay. So there is always something to compare with.
        expr: >-
          max by (job, kind) (
            (label_replace(registry_services_healthy{job="service-registry"}, "kind", "healthy", "", "")
              or label_replace(registry_instances_failed{job="service-registry"}, "kind", "failed", "", "")
              or label_replace(registry_services_unserved{job="service-registry"}, "kind", "unserved", "", ""))
            and on (job, instance) registry:chosen_replica
            unless on (job, instance) registry_raft_contact_age_seconds{job="service-registry"} > 5)
          or on (job) registry:totals{job="service-registry"} and on (job) count_over_time(up{job="service-registry"}[15m])
      - record: registry:healthy_10m_ago
        # The second part counts in the first ten minutes after these rules were loaded.
        expr: >-
          max by (job) (registry:totals{job="service-registry", kind="healthy"} offset 10m)
          or max by (job) (registry_services_healthy{job="service-registry"} offset 10m and on (job, instance) registry_raft_is_leader{job="service-registry"} offset 10m == 1)
      - alert: RegistryServicesVanish
        # 30 % of the healthy instances are gone, unless few have failed and few services have begun to fail their callers.
        # Before `upgrade finalize` from 0.3.0 nothing counts these, so each such fall pages.
        expr: >-
          max by (job) (registry:totals{job="service-registry", kind="healthy"}) < 0.7 * registry:healthy_10m_ago{job="service-registry"}
            unless on (job) (
              registry:totals{job="service-registry", kind="failed"} - min_over_time(registry:totals{job="service-registry", kind="failed"}[10m])
                < on (job) clamp_min(0.3 * registry:healthy_10m_ago{job="service-registry"}, 5)
              and on (job) registry:totals{job="service-registry", kind="unserved"} - min_over_time(registry:totals{job="service-registry", kind="unserved"}[10m])
                < on (job) clamp_max(registry:totals{job="service-registry", kind="healthy"} + 1, 5)
              and on (job) registry:totals{job="service-registry", kind="failed"} offset 10m)
          or max by (job) (ALERTS{job="service-registry", alertname="RegistryServicesVanish", alertstate="firing"})
            unless on (job) (registry:chosen_replica and on (job, instance) registry_raft_caught_up{job="service-registry"} == 1)
            and on (job) count_over_time(up{job="service-registry"}[15m])
        for: 2m
        labels:
          severity: page
        annotations:
          summary: >-
            30 % of the healthy instances have gone within ten minutes
            {{- if query (printf "registry:totals{job=%q, kind='failed'} offset 10m" $labels.job) -}}
            : they have failed, or callers miss them
            {{- else -}}
            ; failures are not counted yet, so this may be a scale-down
            {{- end }}
          try: "`registry services`, then `registry why NAME`: it shows the cause of each change. `registry doctor` looks for a common cause."
          runbook: docs/operations/on-call.md#many-instances-disappeared
      - alert: RegistryChecksLate
        expr: max by (job) (registry_health_check_lag_seconds{job="service-registry"}) > 5
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: The leader cannot keep up with its health checks
          try: Set longer intervals. If many checks hang, shorten their time-outs, or raise a low limit of open files. More cores and memory let workers share the checks, unless health_check.workers limits them.
          runbook: docs/operations/on-call.md#health-checks-run-late
      - alert: RegistryAskedTooMuch
        expr: >-
          sum by (job, instance) (increase(registry_requests_shed_total{job=~"service-registry(-read)?"}[5m])) > 0
          or increase(registry_connections_refused_total{job=~"service-registry(-read)?"}[5m]) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} refuses requests or connections, as it gets more than it can answer"
          try: "`registry_requests_total` by `route` shows the frequent requests. Clients can watch lists (`GET /events`) instead of polling them."
          runbook: docs/operations/on-call.md#a-replica-refuses-requests
      - alert: RegistryBreakersStayOpen
        expr: max by (job) (registry_breaker_state{job="service-registry", state="open"}) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: Instances have been cut off for ten minutes, as calls to them fail
          try: "`registry breakers` lists them with the reasons."
          runbook: docs/operations/on-call.md#instances-stay-cut-off
      - alert: RegistryPanics
        expr: max by (job) (registry_panic{job="service-registry"}) > 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: Calls to every healthy instance of a service fail; they stay listed because no others are left
          try: Look at what its instances have in common, such as a new version or a slow database; `registry breakers` lists them.
          runbook: docs/operations/on-call.md#every-healthy-instance-is-cut-off
      - alert: RegistryXdsRejected
        expr: sum by (job, type) (increase(registry_xds_rejections_total{job=~"service-registry(-read)?"}[10m])) > 0
        labels:
          severity: ticket
        annotations:
          summary: "Envoy or a gRPC client has rejected a configuration ({{ $labels.type }}), and keeps an older one"
          try: The log of the replicas names the client and its reason.
          runbook: docs/operations/on-call.md#an-xds-client-rejects-its-configuration
      - alert: RegistrySyncIncomplete
        expr: min by (job, sync) (registry_sync_problems{job="service-registry"}) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The sync {{ $labels.sync }} cannot list a part of its source"
          try: "`registry sync list` names the problems; fix them at the source."
          runbook: docs/operations/on-call.md#a-sync-is-stale-or-gone
      - alert: RegistryTokensExpire
        # A replica that is cut off does not learn of a rotation. The range bridges a restart.
        expr: >-
          max by (job) (max_over_time(registry_tokens_expiring{job="service-registry"}[2m]) and on (job, instance) registry:chosen_replica) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Tokens in use that expire soon, or have expired: {{ $value }}"
          try: Give their clients a new secret from `registry token rotate`, or extend them with `registry token change`.
          runbook: docs/operations/on-call.md#a-token-expires-soon
      - alert: RegistryTokenRefused
        # Unknown tokens are not counted. The wait lets a rollout hand out a new secret.
        expr: sum by (job) (increase(registry_token_refusals_total{job=~"service-registry(-read)?"}[5m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: Clients keep sending a token that was removed or has expired, so they get no updates
          try: Give these clients a valid token, or stop them.
          runbook: docs/operations/on-call.md#a-known-token-is-refused
      - alert: RegistryLimitNearlyFull
        # Keys, sessions and locks have their own alerts. The filler is no label, as its change would begin another alert.
        expr: >-
          max by (job, limit) (registry_limit_used{job="service-registry", limit!~"keys|key_bytes|sessions|locks"}
            / (registry_limit_maximum{job="service-registry"} > 0)) >= 0.8
          or on (limit) max by (job, limit) (registry_limit_used{job="service-registry-read", limit!~"keys|key_bytes|sessions|locks"}
            / (registry_limit_maximum{job="service-registry-read"} > 0)) >= 0.8
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: >-
            The shared limit `{{ $labels.limit }}` is {{ humanizePercentage $value }} full
            {{- with query (printf "topk(1, registry_limit_filler_ratio{job=%q, limit=%q})" $labels.job $labels.limit) -}}
            ; the {{ . | first | label "kind" }} {{ or (. | first | label "filler") "that `registry doctor` names" }}: {{ . | first | value | humanizePercentage }} of that
            {{- end }}
          try: "`registry doctor` says whether this is a leak, and what to do. At 100 % its source is refused first."
          runbook: docs/operations/on-call.md#a-shared-limit-is-nearly-full
      - alert: RegistryKeysNearlyFull
        expr: >-
          max by (job, kind) (
            label_replace(registry_keys{job="service-registry"} / registry_keys_limit{job="service-registry"}, "kind", "keys", "", "")
            or label_replace(registry_keys_bytes{job="service-registry"} / registry_keys_limit_bytes{job="service-registry"}, "kind", "bytes", "", "")
            or label_replace(registry_sessions{job="service-registry"} / registry_sessions_limit{job="service-registry"}, "kind", "sessions", "", ""))
          >= 0.8
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: >-
            The key-value store has {{ humanizePercentage $value }} of the allowed {{ $labels.kind }}
            {{- with query (printf "topk(1, registry_limit_filler_ratio{job=%q, limit=%q})" $labels.job (reReplaceAll "^bytes" "key_bytes" $labels.kind)) -}}
            ; the {{ . | first | label "kind" }} {{ or (. | first | label "filler") "that `registry doctor` names" }}: {{ . | first | value | humanizePercentage }} of that
            {{- end }}
          try: "Delete keys and sessions only if their owner says that they are unused; the console's page Keys shows the size of each folder, and all sessions."
          runbook: docs/operations/on-call.md#the-key-value-store-is-nearly-full
      - alert: RegistryKeysFull
        expr: sum by (job, code) (increase(registry_refusals_total{job=~"service-registry(-read)?", code=~"too_many_(keys|key_bytes|sessions)"}[10m])) > 0
        labels:
          severity: page
        annotations:
          summary: "The key-value store is full, and refuses writes: {{ $labels.code }}"
          try: "Delete keys and sessions only if their owner says that they are unused; the console's page Keys shows the size of each folder, and all sessions."
          runbook: docs/operations/on-call.md#the-key-value-store-is-nearly-full
      - alert: RegistryKeyRequestsFail
        # The 500 for an expired session or a wrong TTL counts as 4xx. An election is over before this fires.
        expr: >-
          sum by (job, instance) (rate(registry_requests_total{job=~"service-registry(-read)?", route=~"/v1/(kv|session|txn).*", status="5xx"}[2m]))
          > 0.05 * sum by (job, instance) (rate(registry_requests_total{job=~"service-registry(-read)?", route=~"/v1/(kv|session|txn).*"}[2m]))
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} fails more than 5 % of the requests for keys and sessions"
          try: "`registry doctor` says if the replica is cut off or its disk is slow; `registry_refusals_total` has the codes of failed writes."
          runbook: docs/operations/on-call.md#requests-for-keys-fail
      - alert: RegistryLocksNearlyFull
        expr: >-
          max by (job) ((registry_locks_held{job="service-registry"} + registry_locks_delayed{job="service-registry"})
            / registry_locks_limit{job="service-registry"}) >= 0.8
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: >-
            {{ humanizePercentage $value }} of the allowed locks are held or delayed
            {{- with query (printf "topk(1, registry_limit_filler_ratio{job=%q, limit=%q})" $labels.job "locks") -}}
            ; the {{ . | first | label "kind" }} {{ or (. | first | label "filler") "that `registry doctor` names" }}: {{ . | first | value | humanizePercentage }} of that
            {{- end }}
          try: "`registry locks` and the console's page Locks show the holders. Stop the program that holds too many; its locks expire within a minute."
          runbook: docs/operations/on-call.md#too-many-locks-are-held
      - alert: RegistryLocksFull
        expr: sum by (job) (increase(registry_refusals_total{job=~"service-registry(-read)?", code="too_many_locks"}[10m])) > 0
        labels:
          severity: page
        annotations:
          summary: New locks are refused, as too many are held
          try: "`registry locks` and the console's page Locks show the holders. Stop the program that holds too many; its locks expire within a minute."
          runbook: docs/operations/on-call.md#too-many-locks-are-held
      - alert: RegistryMemoryGrows
        # It does not fire if keys and sessions explain half of the 100 MB, or while links bring many more instances.
        expr: >-
          deriv(process_resident_memory_bytes{job="service-registry"}[6h]) * 86400 > 1e8 and deriv(registry_registrations{job="service-registry"}[6h]) <= 0
          unless (2 * deriv(registry_keys_bytes{job="service-registry"}[6h]) + 500 * deriv(registry_keys{job="service-registry"}[6h])
            + 1000 * deriv(registry_sessions{job="service-registry"}[6h])) * 86400 > 5e7
          unless deriv(registry_remote_instances{job="service-registry"}[6h]) * 86400 > 1000
        for: 6h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} grows by 100 MB a day without more registrations or keys"
          try: "File a bug with the output of `GET /metrics`; a restart helps until it is fixed."
          runbook: docs/operations/on-call.md#memory-grows
      - alert: RegistryLogsNotShipped
        expr: hana_log_oldest_unsent_seconds{job=~"service-registry(-read)?"} > 900
        labels:
          severity: ticket
        annotations:
          summary: "Log lines of {{ $labels.instance }} have not reached SAP HANA for 15 minutes"
          try: "Run `registry hana check` on that machine: it says why. The last 64 MiB of them wait on its disk."
          runbook: docs/operations/on-call.md#log-lines-do-not-reach-sap-hana
      - alert: RegistryLogsLost
        expr: >-
          increase(hana_log_dropped_spool_full_total{job=~"service-registry(-read)?"}[10m])
          + increase(hana_log_dropped_queue_full_total{job=~"service-registry(-read)?"}[10m])
          + increase(hana_log_dead_lettered_total{job=~"service-registry(-read)?"}[10m]) > 0
        labels:
          severity: ticket
        annotations:
          summary: "Log lines of {{ $labels.instance }} will never reach SAP HANA: there was no room to keep them, or HANA refused them"
          try: "`registry hana check` on that machine says why. The replica's own log still has the lines."
          runbook: docs/operations/on-call.md#log-lines-do-not-reach-sap-hana
