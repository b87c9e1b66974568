# Rules for Prometheus: name this file under `rule_files`, as prometheus.yml beside it does. docs/alerts.md is made from it.
# Where its links lead, and how to change that, is on that page, too.
# `topk(1, metasrv_leader)` is the leader, or any replica while there is none. A follower that is cut off has old figures.
# Alerts that wait for days look an hour back: else each restart of a standalone would begin their wait anew.
groups:
  - name: metasrv
    rules:
      - alert: MetasrvHasNoLeader
        expr: (sum(metasrv_leader) or vector(0)) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          means: Nobody decides. Datanodes serve until their leases end, and none that is lost is failed over.
          look: Two of three replicas must run and reach each other on their `listen` ports. Where the state is in etcd, look whether etcd is down or full.
          do: |-
            metactl doctor                        # which replicas do not answer, or what the others wait for
            systemctl restart metasrv             # on the hosts of those that do not
            journalctl -u metasrv -n 20           # there, where that does not help
          runbook_url: http://localhost:8000/docs/alerts.html#metasrvhasnoleader
      - alert: RegionsWithoutOwner
        expr: max(metasrv_regions{phase="lost"} and on(instance) topk(1, metasrv_leader)) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          means: These regions take no writes, and a failover does not get on.
          look: The reason is a table that is paused, too little room on the other datanodes, or something that all of them share.
          do: |-
            metactl doctor                        # the reason, and what cures it
            metactl resume SCOPE                  # where it is a pause
          runbook_url: http://localhost:8000/docs/alerts.html#regionswithoutowner
      - alert: DatanodeNotFailedOver
        expr: max(metasrv_silence_max_seconds) > 2 * max(metasrv_lease_seconds)
        for: 30s
        labels: {severity: critical}
        annotations:
          means: A datanode is silent, and nobody gets its regions. They take no writes.
          look: The reason is a pause, too little room on the other datanodes, or so many that are silent at once that the leader doubts itself.
          do: |-
            metactl doctor                        # which one, and what cures it
            metactl explain DATANODE              # why it is not failed over
            metactl resume SCOPE                  # where it is a pause
          runbook_url: http://localhost:8000/docs/alerts.html#datanodenotfailedover
      - alert: RegionsUnwell
        expr: max(metasrv_regions_unwell) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          means: The log or the object store of these regions hangs, and they are not moved. Writes to them fail, or soon will.
          look: Where most datanodes are unwell, what they share is down. Otherwise the reason is a pause, or too little room.
          do: |-
            metactl doctor                        # which datanodes have them
            metactl explain DATANODE              # what hangs, and why its regions stay
          runbook_url: http://localhost:8000/docs/alerts.html#regionsunwell
      - alert: RegionsDoNotOpen
        expr: max(metasrv_regions{phase="opening"} and on(instance) topk(1, metasrv_leader)) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          means: For a minute there were regions that their datanodes had not opened. These take no writes.
          look: Whether they become fewer. Where they do not, the store is slow, or something of these regions is damaged.
          do: |-
            metactl doctor                        # how many there are, and what else is wrong
            metactl explain TABLE                 # one that does not open, and why; the dashboard lists their tables first
            systemctl stop datanode-agent         # where all fail on one datanode, on its host: a drain does not move them
          runbook_url: http://localhost:8000/docs/alerts.html#regionsdonotopen
      - alert: RegionsDamaged
        expr: max(metasrv_regions_stuck and on(instance) topk(1, metasrv_leader)) > 0
        labels: {severity: critical}
        annotations:
          means: These regions take no writes until an operator decides, since something of them is damaged or gone.
          look: No retry and no failover helps. What is damaged may be in a backup.
          do: |-
            metactl doctor                        # which regions
            metactl explain REGION                # what is damaged
            metactl accept-loss REGION --dry-run  # what going on without that would give up, for good
          runbook_url: http://localhost:8000/docs/alerts.html#regionsdamaged
      - alert: NoFrontend
        # A replica that lives and is not scraped may have them all. The others know that, up to a minute later.
        expr: >-
          sum(metasrv_frontends) == 0
          and (max(max_over_time(metasrv_frontends[1d])) > 0 or max(max_over_time(metasrv_frontends_elsewhere[1d])) > 0)
          and count(metasrv_frontends) == count(metasrv_leader)
          unless (count(up{job="metasrv"} == 0) > max(metasrv_replicas_unreached) unless max(metasrv_frontends_elsewhere) == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          means: There were frontends, and now none is connected to metasrv. Clients find nobody to ask.
          look: They are down, or cut off. Or all of them use a replica that prometheus.yml does not name.
          do: |-
            metactl doctor                        # what else is wrong
            systemctl status metasrv-frontend     # on their hosts
          runbook_url: http://localhost:8000/docs/alerts.html#nofrontend
      - alert: RequestsFail
        expr: >-
          sum by (instance) (increase(frontend_requests_total{status=~"499|500|503|58030|XX000|UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL"}[2m]))
          > 3 + 0.1 * sum by (instance) (increase(frontend_requests_total[2m]))
        for: 3m
        labels: {severity: critical}
        annotations:
          means: This frontend fails more than a tenth of its requests, or its clients give up waiting.
          look: Where no other alert says why, it does not reach a datanode, or it is overloaded. Each refusal names its reason. For a defect of its own, its log has the traceback.
          do: |-
            metactl doctor                        # whether the cluster itself is well
            metactl nodes                         # try their addresses from the host of this frontend
          runbook_url: http://localhost:8000/docs/alerts.html#requestsfail
      - alert: DatanodeServesNothing
        expr: datanode_lease_left_seconds == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          means: This datanode runs and has no lease. Its regions are elsewhere by now, if there was room.
          look: It is cut off from metasrv, or its log or object store hangs.
          do: |-
            metactl explain DATANODE              # what was decided about it, and why
            systemctl status datanode-agent       # on its host: what it waits for
          runbook_url: http://localhost:8000/docs/alerts.html#datanodeservesnothing
      - alert: DatanodeAway
        expr: max(metasrv_nodes{status=~"lost|released"} and on(instance) topk(1, metasrv_leader)) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          means: A datanode was failed over or stopped, and did not come back. The others have its regions.
          look: Nothing is lost, and the next loss finds less room.
          do: |-
            metactl doctor                        # which one, and whether another loss would be borne
            systemctl start datanode-agent        # on its host
            metactl forget DATANODE               # where it never comes back
          runbook_url: http://localhost:8000/docs/alerts.html#datanodeaway
      - alert: DatanodeUnwell
        expr: max(metasrv_nodes_unwell) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          means: The log or the object store of a datanode hangs.
          look: Where it is one datanode, its regions move away by themselves. Where most are unwell, what they share is down.
          do: |-
            metactl nodes                         # which of them
            metactl explain DATANODE              # what hangs, and for how long
          runbook_url: http://localhost:8000/docs/alerts.html#datanodeunwell
      - alert: ObjectStoreAway
        expr: datanode_store_probe_age_seconds > 5
        for: 10s
        labels: {severity: critical}
        annotations:
          means: This datanode does not reach the object store. Its regions move away if others reach it.
          look: The store itself, the network to it, and credentials that ended. A datanode that has just started may also wait for its log.
          do: |-
            journalctl -u datanode-agent -n 20    # on its host: what the store answers
            metactl stores                        # where objects are kept in the sites
          runbook_url: http://localhost:8000/docs/alerts.html#objectstoreaway
      - alert: FlushesFail
        expr: datanode_flush_age_seconds > 120
        for: 1m
        labels: {severity: critical}
        annotations:
          means: The object store does not take the files of a region. Writes stop once the memory is full, and a failover may not get on.
          look: A bucket that is full or read-only, rights that were taken away, or a link that is too slow for a file.
          do: |-
            metactl explain DATANODE              # what the store answers
            journalctl -u datanode-agent -n 20    # on its host
          runbook_url: http://localhost:8000/docs/alerts.html#flushesfail
      - alert: StoreRequestsFail
        expr: increase(datanode_failures_total[15m]) > 2.5
        for: 30m
        labels: {severity: warning}
        annotations:
          means: For half an hour this datanode has failed again and again to read, merge or delete objects. Queries fail, or the store only grows.
          look: The label `work` says which. A file may be damaged, or the right to delete may be missing.
          do: |-
            metactl explain DATANODE              # the reason, where it failed within the last minute
            journalctl -u datanode-agent -n 50    # on its host
          runbook_url: http://localhost:8000/docs/alerts.html#storerequestsfail
      - alert: MemoryNearlyFull
        # Where a flush is slow, writes are put off from two thirds of the budget on. What is read ahead gives way to them.
        expr: >-
          datanode_memory_bytes - datanode_read_ahead_bytes > 0.9 * datanode_memory_budget_bytes
          or (max_over_time(datanode_memory_bytes[1m]) > 0.5 * datanode_memory_budget_bytes
          and ignoring(outcome) datanode_writes_total{outcome="OVERLOADED"} > datanode_writes_total offset 45s)
        for: 1m
        labels: {severity: warning}
        annotations:
          means: Writes are put off, or soon will be, since rows come faster than they reach the object store.
          look: A store that became slow, one datanode with most of the busy regions, or simply more rows than before.
          do: |-
            metactl nodes                         # whether one has much more to flush than the others
            metactl migrate REGION --wait         # moves a busy region to another datanode
          runbook_url: http://localhost:8000/docs/alerts.html#memorynearlyfull
      - alert: MetasrvDiskFull
        expr: metasrv_raft_disk_full == 1
        labels: {severity: critical}
        annotations:
          means: This replica, or store, cannot write its log. It leads nobody and has no vote until there is room.
          look: Its `data_dir`. It goes on by itself; delete nothing in there by hand.
          do: |-
            df -h /var/lib/metasrv /var/lib/sitestore
            journalctl --vacuum-size=500M         # often there is room in the logs of the system
          runbook_url: http://localhost:8000/docs/alerts.html#metasrvdiskfull
      - alert: ReplicaHasNoVote
        expr: metasrv_raft_no_vote == 1 and metasrv_raft_disk_full == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          means: This replica, or store, runs and is no part of a majority. No other site may be lost now.
          look: It is cut off from the leader, or its disk hangs, is new or is an older copy. Such a disk counts again when both other sites have filled it.
          do: |-
            metactl doctor                        # which of these it is, and who is away
            dmesg --level=err,warn | tail         # on its host, where the disk hangs
          runbook_url: http://localhost:8000/docs/alerts.html#replicahasnovote
      - alert: ReplicaWithoutEtcd
        # Replicas with a log of their own have ReplicaHasNoVote.
        expr: metasrv_leader_known == 0 unless metasrv_raft_no_vote
        for: 5m
        labels: {severity: warning}
        annotations:
          means: This replica runs, and hears of no leader from etcd. It cannot take over when the leader is lost.
          look: The way from its host to `etcd.endpoints`, and its certificate or password for etcd.
          do: |-
            metactl doctor                        # what etcd answers to it
          runbook_url: http://localhost:8000/docs/alerts.html#replicawithoutetcd
      - alert: ReplicaDiskSlow
        expr: rate(metasrv_raft_sync_seconds_sum[5m]) / rate(metasrv_raft_sync_seconds_count[5m]) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          means: This replica, or store, takes more than 100 ms for a sync. Should another site be lost, every write waits that long.
          look: A disk that is failing, or that something else keeps busy. A leader with such a disk hands over by itself, and logs disk_is_slow.
          do: |-
            dmesg --level=err,warn | tail         # on its host
            iostat -x 1                           # how busy that disk is
          runbook_url: http://localhost:8000/docs/alerts.html#replicadiskslow
      - alert: ReplicaNotReached
        expr: metasrv_replicas_unreached > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          means: This replica does not reach another one. If the third one is lost now, there may be no leader.
          look: The other one is down, or the link between the two is. Followers do not need that link until the leader is lost.
          do: |-
            metactl doctor                        # who is away, or which link is cut
          runbook_url: http://localhost:8000/docs/alerts.html#replicanotreached
      - alert: PauseForgotten
        expr: last_over_time(max(metasrv_pauses and on(instance) topk(1, metasrv_leader))[1h:1m]) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          means: Somebody paused failovers a day ago. What is lost there now stays lost until the pause ends.
          look: Who began it and why is beside each pause. Ask him, or end it where the maintenance is over.
          do: |-
            metactl status                        # each pause, with who, why and until when
            metactl resume SCOPE
          runbook_url: http://localhost:8000/docs/alerts.html#pauseforgotten
      - alert: SettingForgotten
        expr: last_over_time(max(metasrv_settings_by_hand and on(instance) topk(1, metasrv_leader))[1h:1m]) > 0
        for: 3d
        labels: {severity: warning}
        annotations:
          means: Somebody changed a setting by a command three days ago, and metasrv.toml says something else.
          look: A setting that is right for good belongs into every metasrv.toml. Rebalancing that is off belongs to it, too.
          do: |-
            metactl status                        # which ones
            metactl events --kind config          # who changed them, and when
            metactl set SETTING default
          runbook_url: http://localhost:8000/docs/alerts.html#settingforgotten
      - alert: CertificateEndsSoon
        expr: metasrv_certificate_end_timestamp_seconds - time() < 14 * 86400 >= 86400
        labels: {severity: warning}
        annotations:
          means: A certificate ends within two weeks. Then nobody talks to this process any more, and it talks to nobody.
          look: The label `file` says which one, on the host of this process. One for Kafka or etcd is renewed by whoever signed it. If it names the file of the authority, that one ends, or an intermediate one. See `deploy/certificates.md` then.
          do: |-
            metactl doctor                        # all that end soon, except those for Kafka and etcd
            metactl pki renew                     # where the authority is; then copy the files to where the old ones are
          runbook_url: http://localhost:8000/docs/alerts.html#certificateendssoon
      - alert: CertificateEnds
        expr: metasrv_certificate_end_timestamp_seconds - time() < 86400
        labels: {severity: critical}
        annotations:
          means: A certificate ends today, or has ended, or its file cannot be read.
          look: The label `file` says which one. Nothing restarts for a new one. If it names the file of the authority, that one ends, or an intermediate one. See `deploy/certificates.md` then.
          do: |-
            metactl pki renew                     # where the authority is; then copy the files to where the old ones are
          runbook_url: http://localhost:8000/docs/alerts.html#certificateends
      - alert: CertificateUnusable
        expr: metasrv_certificate_usable == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          means: This process runs on, but would not start with what its files have now, or nobody takes a new connection from it.
          look: The label `file` says which one. Its key may be another's, or a file may be gone, cut short or unreadable. Or the certificate is of another authority, has ended, or is not valid yet.
          do: |-
            metactl pki renew                     # where the authority is; then copy certificate and key to where the old ones are
          runbook_url: http://localhost:8000/docs/alerts.html#certificateunusable
      - alert: UsersNotRead
        expr: frontend_users_stale == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          means: The users file of this frontend is gone or has a mistake. Whoever was taken out of it still comes in.
          look: The log names the line. Mend it before a restart, since a frontend does not start with such a file.
          do: |-
            journalctl -u metasrv-frontend -g users_not_read -n 1
          runbook_url: http://localhost:8000/docs/alerts.html#usersnotread
      - alert: ProcessDown
        expr: up{job=~"metasrv|datanode|frontend|sitestore"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          means: This process does not answer Prometheus. It is down, or cut off, or its certificate ended.
          look: Whether others still hear it. If they do, only the way from Prometheus to it is broken.
          do: |-
            metactl doctor                        # what that costs now
            systemctl --failed                    # on its host
          runbook_url: http://localhost:8000/docs/alerts.html#processdown
      - alert: ProcessRestartsOften
        expr: changes(metasrv_process_start_time_seconds{job=~"metasrv|datanode|frontend|sitestore"}[15m]) >= 4
        labels: {severity: warning}
        annotations:
          means: This process has begun anew four times in 15 minutes. If it is back at once, nothing fails it over, and its clients wait each time.
          look: Why it ends. A lack of memory is in the log of the kernel, and all else in its own.
          do: |-
            journalctl -u 'metasrv*' -u datanode-agent -u sitestore --since -15min   # on its host
            journalctl -k --grep 'Out of memory'
          runbook_url: http://localhost:8000/docs/alerts.html#processrestartsoften
      - alert: NoBackupYet
        expr: >-
          max_over_time(max(metasrv_regions{phase="serving"} and on(instance) topk(1, metasrv_leader))[1h:1m]) > 0
          unless count(last_over_time(metasrv_backup_age_seconds{kind="backup"}[1h]))
        for: 2d
        labels: {severity: warning}
        annotations:
          means: There have been tables for two days, and never a backup. A table that is dropped is gone for ever.
          look: Whether backups are scheduled on some host, and what the last attempt said.
          do: |-
            metactl backup schedule nightly PLACE # on the host that is to take them
            journalctl -u metasrv-backup -n 20
          runbook_url: http://localhost:8000/docs/alerts.html#nobackupyet
      - alert: BackupTooOld
        expr: max(metasrv_backup_age_seconds{kind="backup"} and on(instance) topk(1, metasrv_leader)) > 2 * 86400
        labels: {severity: warning}
        annotations:
          means: There was no backup for two days.
          look: When it was to come, and what the last one said, on the host that takes backups.
          do: |-
            metactl backup schedule               # how it stands
            journalctl -u metasrv-backup -n 20
            systemctl start metasrv-backup        # takes one now
          runbook_url: http://localhost:8000/docs/alerts.html#backuptooold
      - alert: BackupsStopped
        # The median is the usual time between two backups: the age a minute before each new one.
        # The age of the log is gone after `metactl stop-expecting log`.
        expr: >-
          max(resets(metasrv_backup_age_seconds{kind="backup"}[2d])) > 10
          and max(metasrv_backup_age_seconds{kind="backup"} and on(instance) topk(1, metasrv_leader)) > 60
          unless (min(metasrv_backup_age_seconds{kind="log"}) < 30 and min(metasrv_backup_age_seconds{kind="backup"}) < 3600)
          unless (count(last_over_time(metasrv_backup_age_seconds{kind="log"}[2d])) unless count(metasrv_backup_age_seconds{kind="log"}))
          unless min(metasrv_backup_age_seconds{kind="backup"}) < 60 + 1.5 * quantile_over_time(0.5,
          (min(metasrv_backup_age_seconds{kind="backup"} offset 1m) and min(metasrv_backup_age_seconds{kind="backup"}) < 60)[2d:1m])
        for: 1m
        labels: {severity: warning}
        annotations:
          means: Backups were taken all the time, and no more come. A disaster may cost what is written since the last one.
          look: The follower on the host that takes backups, and whether the place of the backups has room. This waits for one and a half times the usual gap between the backups of the last two days. While the log is copied, it waits at least an hour.
          do: |-
            systemctl status metasrv-backup-follow
            systemctl restart metasrv-backup-follow
            metactl stop-expecting log            # only if you have ended the follower for good
          runbook_url: http://localhost:8000/docs/alerts.html#backupsstopped
      - alert: LogNotCopied
        # Backups come often, or within the last day the log was copied well behind one. With Kafka it never is.
        expr: >-
          max(metasrv_backup_age_seconds{kind="log"} and on(instance) topk(1, metasrv_leader)) > 30
          and (max(metasrv_backup_age_seconds{kind="backup"} and on(instance) topk(1, metasrv_leader)) < 60
          or max_over_time((min(metasrv_backup_age_seconds{kind="backup"}) - min(metasrv_backup_age_seconds{kind="log"} < 30))[1d:1m]) > 30)
        for: 2m
        labels: {severity: warning}
        annotations:
          means: The log behind the backups is not copied any more. A disaster may cost what came since the last backup.
          look: Whether the follower runs, and what it says of the log. If it was stopped on purpose, this ends within a day.
          do: |-
            journalctl -u metasrv-backup-follow -n 20
          runbook_url: http://localhost:8000/docs/alerts.html#lognotcopied
      - alert: BackupIncomplete
        expr: max(metasrv_backup_regions_incomplete and on(instance) topk(1, metasrv_leader)) > 0
        labels: {severity: warning}
        annotations:
          means: The last backup has only the beginning of some regions, since something of them is damaged.
          look: >-
            Which regions, and what is damaged. The next backup has all of them again once that is mended.
            The backup may have rows that the cluster lost, from the log that a follower has copied.
            To get them, restore the table under another name before you accept the loss.
          do: |-
            metactl backup show PLACE             # each of them, with the reason
            metactl explain REGION                # what may be done about it
          runbook_url: http://localhost:8000/docs/alerts.html#backupincomplete
      - alert: NoProofYet
        expr: >-
          count(last_over_time(metasrv_backup_age_seconds{kind="backup"}[1h]))
          unless count(last_over_time(metasrv_backup_age_seconds{kind="proof"}[1h]))
        for: 8d
        labels: {severity: warning}
        annotations:
          means: There have been backups for a week, and none was ever opened and proven.
          look: Whether proofs are scheduled on the host that takes backups, and what the last attempt said.
          do: |-
            metactl proof PLACE                   # proves the last backup now
            metactl proof schedule                # how it stands
          runbook_url: http://localhost:8000/docs/alerts.html#noproofyet
      - alert: ProofTooOld
        expr: max(metasrv_backup_age_seconds{kind=~"proof|sites"} and on(instance) topk(1, metasrv_leader)) > 8 * 86400
        labels: {severity: warning}
        annotations:
          means: For a week no backup was opened and proven, or nobody looked whether each site may be lost.
          look: Whether proofs are scheduled on the host that takes backups, and what the last one said.
          do: |-
            metactl proof schedule                # how it stands
            journalctl -u metasrv-proof -n 20
            systemctl start metasrv-proof         # proves the last backup now
            metactl stop-expecting sites          # only if you have ended the proofs of the sites for good
          runbook_url: http://localhost:8000/docs/alerts.html#prooftooold
      - alert: ProofFailed
        expr: max(metasrv_proof_faults and on(instance) topk(1, metasrv_leader)) > 0
        labels: {severity: warning}
        annotations:
          means: The last proof found damage in a backup or in the copied log, or the loss of a site would cost something.
          look: The page of that proof, under `proofs/` in PLACE. It names each region, and up to ten damaged objects of the log. Delete those objects after the new backup, or the next proof fails, too. A proof that could not open its backup has no page, and its own output says why.
          do: |-
            metactl doctor                        # which of the two
            metactl backup create PLACE           # a new one
            metactl proof PLACE --all             # the same proof again
          runbook_url: http://localhost:8000/docs/alerts.html#prooffailed
  - name: sitestore
    rules:
      - alert: StoreAlone
        expr: sitestore_sites_away >= 2
        for: 10s
        labels: {severity: critical}
        annotations:
          means: The store of this site hears no other one. Nothing can be written here.
          look: Whether this site is cut off, or the two others are down.
          do: |-
            metactl stores                        # from another site: who answers there
            systemctl start sitestore             # on the hosts of those that do not
          runbook_url: http://localhost:8000/docs/alerts.html#storealone
      - alert: StoreAway
        expr: sitestore_sites_away == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          means: The store of another site is away. Everything goes on, and no further site may be lost now.
          look: The host of that store, and its disk.
          do: |-
            metactl stores                        # which one
            systemctl start sitestore             # on its host; it copies by itself what it missed
          runbook_url: http://localhost:8000/docs/alerts.html#storeaway
      - alert: OneCopyOnly
        # A store that is new and cut off knows of no objects.
        expr: min(sitestore_one_copy_objects unless sitestore_objects == 0) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          means: Some objects are on the disk of one site only. They are lost if that site is.
          look: Whether the other sites still copy. Stop no store meanwhile.
          do: |-
            metactl stores                        # what each lacks; it should become less
          runbook_url: http://localhost:8000/docs/alerts.html#onecopyonly
      - alert: StoreDiskHangs
        expr: sitestore_bodies_hang == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          means: A store cannot sync or read its bodies, so its datanodes use another one. No other site may be lost now.
          look: Its disk. It cannot cut its log meanwhile, and stops voting once that has grown to 256 MiB or 80,000 entries.
          do: |-
            metactl stores                        # whether the other two are well
            dmesg --level=err,warn | tail         # on its host
          runbook_url: http://localhost:8000/docs/alerts.html#storediskhangs
      - alert: StoreFindsDamage
        expr: increase(sitestore_damaged_objects_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          means: Within the last day, a store found objects damaged or gone on its disk. It copies them from another site, but that disk may be failing.
          look: Its disk, and whether somebody has deleted files in `data_dir`. If the disk fails, replace it while both other sites are well.
          do: |-
            metactl stores                        # how many they are, and whether a site may be lost
            dmesg --level=err,warn | tail         # on its host
          runbook_url: http://localhost:8000/docs/alerts.html#storefindsdamage
      - alert: StoreStaysBehind
        # Each merge makes them fewer for a while, although the store has copied nothing.
        expr: min_over_time(sitestore_lacking_bodies[15m]) > 0 and max_over_time(delta(sitestore_lacking_bodies[15m])[10m:15s]) >= 0
        for: 15m
        labels: {severity: warning}
        annotations:
          means: A store lacks objects, and they do not become fewer. Its site cannot stand in for another one.
          look: Whether its disk is full or fails, and whether the site that has them is away.
          do: |-
            metactl stores                        # what it lacks, and who is away
            journalctl -u sitestore -n 50         # on its host; `body_not_written` says what its disk answers
          runbook_url: http://localhost:8000/docs/alerts.html#storestaysbehind
      - alert: ObjectsLost
        expr: max(sitestore_lost_objects) > 0
        labels: {severity: critical}
        annotations:
          means: No site has some objects any more. Regions that need them refuse writes once they meet the loss.
          look: Whether a disk that had them can be put back, and whether a backup has their tables.
          do: |-
            metactl stores                        # how many they are
            metactl status                        # the regions that have met the loss
          runbook_url: http://localhost:8000/docs/alerts.html#objectslost
      - alert: StoreDiskNearlyFull
        # A witness keeps next to nothing while both other sites are there, so its disk may be small.
        expr: >-
          sitestore_free_bytes < sitestore_reserve_bytes
          or (sitestore_free_bytes < 4 * 1024 * 1024 * 1024 unless (sitestore_witness == 1 and sitestore_sites_away == 0))
        for: 1m
        labels: {severity: critical}
        annotations:
          means: This site soon takes no more objects. Once two sites are full, nothing can be written.
          look: The file system of `data_dir`. Rows go by a time to live, or by dropping what nobody needs.
          do: |-
            df -h /var/lib/sitestore
            df -i /var/lib/sitestore
            metactl tables                        # what there is
          runbook_url: http://localhost:8000/docs/alerts.html#storedisknearlyfull
      - alert: DirectoryNearlyFull
        expr: min by (directory) (datanode_directory_room_bytes) < 2 * 1024 * 1024 * 1024
        for: 1m
        labels: {severity: critical}
        annotations:
          means: The directory that has all data soon takes no more rows. Reads go on then.
          look: The file system of `object_store.directory`. Enlarge it, lower a time to live, or drop tables.
          do: |-
            metactl doctor                        # whether rows are refused already
            metactl tables                        # what there is
          runbook_url: http://localhost:8000/docs/alerts.html#directorynearlyfull
