//! The meaning of each alarm and the action to take, for machines that have the binary but not the manual.

use serde::Serialize;

/// An alarm's description, which `alarms --explain` prints. `docs/reference/alarms.md` is generated from these.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct AlarmGuide {
    /// The alarm's name.
    pub name: &'static str,
    /// What has happened.
    pub meaning: &'static str,
    /// What is at risk.
    pub risk: &'static str,
    /// What the operator should do.
    #[serde(rename = "to_do")]
    pub action: &'static str,
    /// Markdown that only the manual has, with links relative to `docs/reference/`. It can be empty.
    #[serde(skip)]
    pub notes: &'static str,
}

/// The guide for an alarm; `None` for an alarm of a newer version.
pub(crate) fn find(name: &str) -> Option<&'static AlarmGuide> {
    GUIDES.iter().find(|guide| guide.name == name)
}

/// All alarms, in alphabetical order.
pub const GUIDES: &[AlarmGuide] = &[
    AlarmGuide {
        name: "address-missing",
        meaning: "No interface of the host has an address on which the node is configured to listen.",
        risk: "Replication and native clients if the setting is `listen`, otherwise the clients of that \
            listener. No data is lost.",
        action: "Connect the host to its network; the node then uses the address within seconds. If the host has \
            moved, change the setting and restart. A node that listens on a wildcard address dials from any \
            network.",
        notes: "The alarm stays if another process has taken the port meanwhile. Except on Linux, a node does \
            not start while the address of a gateway or of the metrics is missing.",
    },
    AlarmGuide {
        name: "backup-gap",
        meaning: "The node's log no longer reaches back to the last incremental backup that the node sent.",
        risk: "Recovery to a point after that backup, unless another member has sent a later backup or has a \
            longer log.",
        action: "Take an increment now, or a full backup if that fails. Then take increments more often, or raise \
            `log_hours_min` and `log_mib_max`.",
        notes: "If its last backup was a full one, the node reports the gap with an event instead.",
    },
    AlarmGuide {
        name: "behind",
        meaning: "The node is missing write sets that other members have had for more than a minute. It is catching up \
            after an outage, or its disk or links are too slow.",
        risk: "Nothing. Reads at this node are stale.",
        action: "Run `polyarch status --node ADDRESS` twice. If the lag falls or a snapshot is in progress, wait. If a \
            feed has no source, check the node's other alarms and its links.",
        notes: "",
    },
    AlarmGuide {
        name: "buckets-differ",
        meaning: "Details of a digest-mismatch alarm: the digest buckets in which two members differ.",
        risk: "The results of reads at one of the two members.",
        action: "Follow `polyarch alarms --explain digest-mismatch`.",
        notes: "",
    },
    AlarmGuide {
        name: "certificate-expired",
        meaning: "The node's certificate, a CA certificate that it depends on, or a gateway's certificate has expired. \
            Open connections continue, but new ones fail.",
        risk: "The availability of the node. No data is lost.",
        action: "Check the node's clock. Then install a new certificate and key, and a new CA if that has expired. The \
            node reloads the files within seconds.",
        notes: "The node still starts, and serves its gateways. `/readyz` returns 503, unless only a gateway's \
            certificate has expired. See [Renewal](../../certs/README.md#renewal), [Replacing the \
            CA](../../certs/README.md#replacing-the-ca).",
    },
    AlarmGuide {
        name: "certificate-expiring",
        meaning: "The node's certificate, a CA certificate that it depends on, or a gateway's certificate expires within \
            `expiry_warning_days` (30 by default).",
        risk: "Nothing yet. After the expiry, new connections of clients and members fail.",
        action: "Issue a certificate with `polyarch certs node --server-id ID --overwrite` or `polyarch certs gateway \
            --host HOSTS --overwrite`, and install it with its key. The node reloads the files. To replace the CA, first \
            add the new one to the `ca` file of every node and client. Renew client certificates of the same age too.",
        notes: "See [Renewal](../../certs/README.md#renewal).",
    },
    AlarmGuide {
        name: "certificate-not-yet-valid",
        meaning: "By the node's clock, its certificate or a CA certificate is not valid yet. Usually the clock \
            has lost its time. New links and logins with certificates fail.",
        risk: "Replication. The node still serves HTTP and Redis clients, and no data is lost.",
        action: "Set the node's clock, and check its battery. The links return within seconds. If the clock is \
            correct, check the clock of the machine that issued the certificate.",
        notes: "Peers and clients always verify certificates, so `polyarch` commands fail, and so does `polyarch \
            dev`, which is itself a client. HTTP and Redis clients work without TLS, or if the gateway's \
            certificate is valid by their own clocks. The same holds for an expired certificate. See [A site has \
            no links](../operations/troubleshooting.md#a-site-has-no-links).",
    },
    AlarmGuide {
        name: "certificate-revoked",
        meaning: "The key of the node's certificate is revoked. Other members reject its links.",
        risk: "Writes that only this node has are unavailable to the others until it reconnects.",
        action: "If the node is to stay a member, issue a certificate with `polyarch certs node --server-id ID \
            --overwrite`, and install it with its key. A site needs an invitation from `polyarch site invite --replace` \
            instead. Otherwise stop the node and remove the member.",
        notes: "The node learns of this from the replicated revocation, or when a member rejects its dial. It still \
            serves clients. See [Revocation](../../certs/README.md#revocation), \
            [Renewal](../../certs/README.md#renewal).",
    },
    AlarmGuide {
        name: "certified-branch",
        meaning: "Certified transactions have arrived that the current voters did not know: a disk of an earlier \
            group returned, or voters were restored from old images.",
        risk: "Transactions since then may have read outdated values. Keys that both branches wrote have \
            conflicting values.",
        action: "Run `polyarch conflicts list --keyspace NAME` for each certified keyspace, check the \
            application's invariants, and write the correct value of each key.",
        notes: "This is a one-time event. Keys that only the returned transactions wrote change without a conflict.",
    },
    AlarmGuide {
        name: "certified-stalled",
        meaning: "The voters have a leader, but for 10 seconds certified work on this node has made no progress, or \
            all certified requests have failed. The alarm's text names the cause.",
        risk: "Nothing that is committed. Certified requests fail or time out, and a write that timed out can still \
            take effect. Other keyspaces continue.",
        action: "Run `polyarch alarms` and `polyarch certify status`, and fix any other alarm of a voter first. If the \
            node cannot read a write set, upgrade the node. If the node is behind, let it catch up. Otherwise restart \
            the leader, so that another voter takes over.",
        notes: "",
    },
    AlarmGuide {
        name: "clock-ahead",
        meaning: "The node's clock has jumped, and is now more than an hour ahead of a majority of the members.",
        risk: "As with `clock-offset`. The node also rejects certified writes.",
        action: "Correct the node's clock. If the jump was a correction, correct the others.",
        notes: "Only direct peers count towards the majority.",
    },
    AlarmGuide {
        name: "clock-behind",
        meaning: "The node's clock is more than 5 s behind its own last write.",
        risk: "A node that has lost the time rejects lifetimes. A node that continues from an earlier time stays \
            wrong if that time was wrong. No node deletes keys that have not expired by this clock.",
        action: "Set the node's clock, and check its battery. If the clock is correct, it was ahead earlier: run \
            `polyarch node reset-timestamps SERVER_ID`, with `--force` if no member can confirm the clock.",
        notes: "If the linked members agree on a time that is not behind the node's last write, the node uses their \
            time.\n\n\
            Otherwise, a running node whose clock is set back continues from the earlier time, and lifetimes work as \
            before. After a step of at most five minutes, its time runs a tenth slower until it meets the clock, and \
            the alarm ends. After a larger step, it continues until you act or a member agrees with the clock.\n\n\
            A node has lost the time if it starts with such a clock, or if no member had confirmed the time before a \
            larger step. It then accepts every write except one with a lifetime: `HSET` succeeds, and `EXPIRE` \
            returns an error. Until you set the clock:\n\n\
            - No key expires at that site, and expired keys that are not yet deleted reappear.\n\
            - What the site writes has no deadline, even in a key that has one, until a client sets the next \
            deadline.\n\
            - The site's writes lose against concurrent `lww` writes. The conflict ledger keeps them.\n\n\
            A clock that continues from the time of a shutdown looks correct. Its [deadlines are \
            early](../data/expiry.md#clocks), also when it renews the key of another site.",
    },
    AlarmGuide {
        name: "clock-offset",
        meaning: "The clocks of this node and another member differ by more than 500 ms. Either can be the wrong one.",
        risk: "Deadlines are off by that much. Of two concurrent writes to an lww key, a field or a setting, the one \
            from the faster clock wins.",
        action: "Compare both machines with a trusted clock. `polyarch status` shows each offset.",
        notes: "",
    },
    AlarmGuide {
        name: "conflict-rate",
        meaning: "More than `rate_percent_max` (0.1 % by default) of a keyspace's writes within a minute were \
            conflicts, and at least 10. In an mv keyspace, a conflict counts only if it is still open after ten \
            minutes.",
        risk: "In an lww keyspace, reads do not return the earlier value of each conflict. Other kinds keep all values \
            until they are resolved.",
        action: "Run `polyarch doctor` for the keys, the likely cause and the remedy. After a partition or an outage, \
            the alarm ends by itself within two minutes of its start.",
        notes: "Conflicts that a merge rule decides are not counted. The alarm clears after a full minute below the \
            threshold. For an mv keyspace, the node examines each minute ten minutes later, and estimates the number \
            from a sample if more than 100 conflicts are open. See \
            [Have fewer](../data/conflicts.md#have-fewer-conflicts).",
    },
    AlarmGuide {
        name: "control-lost",
        meaning: "A guard, or the history of a keyspace, was set differently at two sites concurrently. The \
            later setting applies.",
        risk: "A write that the other guard would reject is accepted, or entries are kept in another keyspace or \
            for another time.",
        action: "Check `polyarch schema export`, and run `polyarch schema apply` with the intended file.",
        notes: "",
    },
    AlarmGuide {
        name: "conversion-failed",
        meaning: "The node's data is outgrowing its memory in sled, and the conversion to fjall has failed. Usually the \
            disk has no space for the copy.",
        risk: "No acknowledged write. The node continues with sled. If memory runs out, the operating system kills it.",
        action: "Free disk space, or add memory. The node repeats the conversion by itself.",
        notes: "See [The state in fjall](../deployment/configuration.md#the-state-in-fjall).",
    },
    AlarmGuide {
        name: "creation-dropped",
        meaning: "A member created, renamed or altered a keyspace while another dropped or truncated it. Keyspaces that \
            were created concurrently with one name and kind are one keyspace, also after a rename.",
        risk: "The writes to the keyspace that the alarm names. They are deleted.",
        action: "Create the keyspace again, and repeat those writes or import them from a backup.",
        notes: "See [Concurrent changes](documents.md#concurrent-changes).",
    },
    AlarmGuide {
        name: "creation-renamed",
        meaning: "Two members created a keyspace with one name and kind concurrently, and one of them renamed it. The \
            rename applies to both.",
        risk: "Nothing is lost, but the other member's writes are now under the new name.",
        action: "Move those writes with `polyarch export` and `polyarch import`, or use the new name.",
        notes: "See [Concurrent changes](documents.md#concurrent-changes).",
    },
    AlarmGuide {
        name: "database-over-limit",
        meaning: "A Redis database was above its size limit in every measurement for at least a minute. Clients \
            write faster than the node evicts, or the database is quiesced.",
        risk: "The disk can fill, which stops the writes to every keyspace.",
        action: "Write less to the database, end its quiesce, or raise the limit with `polyarch keyspace limit` if \
            the disks have space.",
        notes: "See [Redis as a cache](../redis/README.md#use-a-database-as-a-cache).",
    },
    AlarmGuide {
        name: "digest-mismatch",
        meaning: "This node and another member have applied the same write sets but store different records. The cause \
            is a corrupt disk or a bug.",
        risk: "The results of reads at one of the two members. Both keep serving.",
        action: "List the keys with `polyarch diff ID --node ADDRESS`, and compare both members with a third to find \
            the faulty node. Stop that node, copy its data directory for a bug report, run `polyarch repair --config \
            FILE`, and start it. If the repair finds nothing, stop the node, move its data directory away, and run \
            `polyarch start --config FILE` with a running member in its `peers`.",
        notes: "If the alarm names a placement, add `--placement NAME` to `diff`. After a background scan, which \
            continuous writes can delay, `keys-differ` names up to eight keys. The faulty node may raise \
            `records-altered`, and `polyarch verify` checks its state store against a complete log. See [Two nodes \
            differ](../operations/troubleshooting.md#two-nodes-differ).",
    },
    AlarmGuide {
        name: "disk-full",
        meaning: "The node's disk is full. The node serves reads and accepts deletes, but no other writes of clients.",
        risk: "No acknowledged write. The node falls behind once replication has used its part of the reserve.",
        action: "Delete keys or enlarge the file system, but delete no files in the data directory. If something \
            keeps the node from freeing space, the alarm's text names it and the action. The node resumes by itself, \
            unless state-failed is also active.",
        notes: "See [The disk is full](../operations/troubleshooting.md#the-disk-is-full). If the node cannot free \
            space, the alarm's text names one of these causes:\n\n\
            - The log is kept for members that are missing it. Let them catch up or remove them, or lower \
            `log_mib_max` and restart.\n\
            - `log_retention` is `\"all\"`. Set it to `\"members\"` and restart.\n\
            - The remaining records do not fit into the free space. Delete more data, or free disk space.\n\
            - The node has stopped replicating. Send your `DEL`, `FLUSHALL` or `delete` to this node too.\n\n\
            As a disk fills, the writes of clients stop first, then replication, and deletes last. A delete inside \
            a script counts as a write. `storage.disk_reserve_mib` determines the \
            [thresholds](../internals/storage.md#thresholds). On a disk of a few hundred MiB, a burst of writes \
            can fill the log before a checkpoint releases it. The alarm then ends within seconds, and a retry \
            succeeds.\n\n\
            The node keeps the file `ballast` in case another process takes the free space:\n\n\
            - If another process fills the disk, the node still starts and accepts deletes. Space returns once the \
            remaining records fit into what is left, so you may have to delete nearly everything. If the node does \
            not start, free space and try again.\n\
            - If the disk fills during a checkpoint, the node raises `state-failed`, and needs a restart. If that \
            checkpoint had released the ballast, the node can also reject deletes until you free space.\n\
            - If root fills an ext4 file system, the ballast does not help a node of another user, because its \
            space returns to the 5 % that ext4 reserves for root. Free space until `df` shows some as available. \
            To prevent this, give the node its own file system, or remove the reservation with `tune2fs -m 0`.\n\
            - On a copy-on-write file system such as btrfs or ZFS, allocation does not guarantee space, so an \
            fsync can fail. The node then raises `storage-failed`. Free space and restart the node. The ballast \
            returns no space if the file system deduplicates it or has it in a snapshot.",
    },
    AlarmGuide {
        name: "disk-low",
        meaning: "The disk has no space for a copy of the state store, because an earlier release or a restore has \
            filled it. The node accepts writes and replicates while its checkpoints fit.",
        risk: "No acknowledged write. If the disk fills up, deletes may not free it, and the node may not start.",
        action: "Enlarge the file system until at least as much is free as the alarm's text states.",
        notes: "Overwrites alone can fill such a disk, because the space of old values may return only with a \
            copy. Deletes free space only once the remaining records fit into the free space, so even deleting 80 \
            % of the keys may free nothing. With sled, a checkpoint can also run out of space. See [A disk without \
            space for a copy](../operations/troubleshooting.md#a-disk-without-space-for-a-copy).",
    },
    AlarmGuide {
        name: "epoch-closed",
        meaning: "The running node was rolled back: other members have writes that it made and no longer knows. A \
            virtual machine was restored with its memory, or a clone is running.",
        risk: "Writes that the node acknowledged after the snapshot and that no other member received. All other \
            writes are recovered automatically.",
        action: "None if a snapshot was restored on purpose. Otherwise find and stop the second machine with this \
            server id, then check for a fork alarm.",
        notes: "",
    },
    AlarmGuide {
        name: "field-rules-lost",
        meaning: "Two nodes concurrently gave one pattern different types, forms or merge rules. All nodes use \
            the later one, and the alarm names the other. A type also loses against a form that contradicts it.",
        risk: "No stored data. Documents may be merged differently than intended.",
        action: "Check `polyarch merge list KEYSPACE`. Repeating the intended `polyarch merge add` clears the \
            alarm, and so does `polyarch merge set`, even unchanged.",
        notes: "",
    },
    AlarmGuide {
        name: "fork",
        meaning: "Two members have different writes under one GTID, because a machine was cloned while its node was \
            running. The feed of that origin is quarantined between them; other feeds continue.",
        risk: "The writes of the branch that you discard. They are saved to a file.",
        action: "Stop the clone permanently. Find the origin with `polyarch quarantine list --node ADDRESS`, compare \
            the branches with `polyarch fork show`, and choose one. Stop all members that have the other branch, run \
            `polyarch fork keep` for each, and start them. Then run `polyarch quarantine retry` on the remaining \
            members.",
        notes: "A clone can fork the root and each of its placements, and `polyarch alarms` lists every fork. For \
            a placement, add `--placement NAME` to the commands. In this example, node 3 has the branch to \
            discard:\n\n\
            1. Stop the clone permanently.\n\
            2. Find where the branches diverge. `polyarch fork show 3-9f2c01ab 1 --node 127.0.0.1:7403` compares \
            node 3 with member 1.\n\
            3. Choose the branch to keep. `polyarch log dump` prints the write sets of a stopped node.\n\
            4. Stop **all** members on the other branch. A running member would replicate that branch again.\n\
            5. On each stopped member, run `polyarch fork keep 3-9f2c01ab --config node-3.toml --left-out \
            lost.jsonl --node 127.0.0.1:7401`, and start the member. `--node` names a running member on the branch \
            to keep.\n\
            6. Check the result with `fork show`. Then run `polyarch quarantine retry 3-9f2c01ab` on the members \
            of the kept branch.\n\n\
            `lost.jsonl` receives the discarded write sets, and those that depend on them. Write the values that \
            you need again, by hand or with `jq` and `polyarch import --replace`.\n\n\
            If a node has unreplicated writes that are no longer in its log, [`fork \
            keep`](commands.md#polyarch-fork-keep) changes nothing. Run the node until the other members have \
            those writes, and try again.",
    },
    AlarmGuide {
        name: "history-stopped",
        meaning: "While one site started a history, another dropped, truncated or renamed its history keyspace, \
            or used it for another history.",
        risk: "Writes are accepted, and their authors are not recorded.",
        action: "Run `polyarch keyspace history KEYSPACE --into NAME`.",
        notes: "",
    },
    AlarmGuide {
        name: "index-dropped",
        meaning: "The node has dropped an index from its memory, because all its indexes together exceeded \
            `indexes.memory_mib`.",
        risk: "Speed. Queries at this node scan instead, and a sort returns at most 10,000 documents. No data is \
            lost.",
        action: "Raise `indexes.memory_mib` and restart the node. Or remove the index with `polyarch index remove`. \
            To keep the index, remove others that `polyarch index list` shows, or delete documents. The node builds it \
            again within ten minutes, if a tenth of the memory then stays free.",
        notes: "See [`[indexes]`](settings.md#indexes).",
    },
    AlarmGuide {
        name: "jwt-key-unknown",
        meaning: "The node has rejected a current JWT with the configured issuer and audience, because no key has its \
            `kid`. The alarm ends when the node loads other keys, or ten minutes after the last such token.",
        risk: "Availability: if the issuer has a new key, every login fails as soon as its token is renewed.",
        action: "Download the issuer's keys to the file in `http.jwt.jwks`. If they are unchanged, the token is forged \
            or has a removed key, and `polyarch audit` shows its sender.",
        notes: "See [Rotate keys](settings.md#httpjwtjwks).",
    },
    AlarmGuide {
        name: "keys-differ",
        meaning: "Details of a digest-mismatch alarm: the keys in which two members differ.",
        risk: "The results of reads at one of the two members.",
        action: "Follow `polyarch alarms --explain digest-mismatch`.",
        notes: "",
    },
    AlarmGuide {
        name: "keyspace-name-shared",
        meaning: "Two keyspaces have the same name, because they were created concurrently with different kinds, \
            or were renamed concurrently. The name resolves to a certified one, or \
            else to the older.",
        risk: "No data is lost. The other keyspace can be reached only by its id.",
        action: "Run `polyarch keyspace list` for the id. Rename that keyspace with `polyarch keyspace rename ID \
            NEW`, or copy its data with `polyarch export` and `polyarch import` and drop it.",
        notes: "",
    },
    AlarmGuide {
        name: "late-write",
        meaning: "A member accepted writes to a keyspace before it learned that the keyspace was dropped or \
            truncated.",
        risk: "Those writes. They are deleted with the keyspace.",
        action: "If the writes are needed, repeat them. Stop the writers before the next drop or truncation.",
        notes: "",
    },
    AlarmGuide {
        name: "left-behind",
        meaning: "A member has been offline for longer than this node retains its log.",
        risk: "Nothing. When the member returns, it fetches a snapshot, which takes longer and needs disk space. Its \
            own writes are kept.",
        action: "Start the member. If it is permanently gone, run `polyarch node remove ID --force`. To retain more \
            log, raise `log_mib_max`.",
        notes: "",
    },
    AlarmGuide {
        name: "login-limited",
        meaning: "The holder of a JWT has exceeded its share of the node, or all holders have exceeded their common \
            share. The alarm ends a minute after the last rejected request.",
        risk: "Availability for that login: its requests get status 429, and the clients repeat them later. No data is \
            lost.",
        action: "Run `polyarch user top`, with this node's address in `--node`. Repair the page, or raise the share. To \
            stop the login everywhere, block it in the root, without `--placement`: see `polyarch user block --help`.",
        notes: "See [Shares](deployment.md#shares).",
    },
    AlarmGuide {
        name: "many-siblings",
        meaning: "One field of a key has 32 concurrent values, because its writers do not pass the context of a read.",
        risk: "At `siblings_max` (128 by default), writes that would add a sibling to this key are rejected.",
        action: "Inspect the values with `polyarch explain KEYSPACE KEY`. Change the application to write with the \
            context of its read.",
        notes: "",
    },
    AlarmGuide {
        name: "memory-low",
        meaning: "The node has used 60 % of the memory that is available to it. It uses the sled backend, which keeps \
            its data in memory, or has Redis collections whose indexes exceed `redis.index_mib`.",
        risk: "No acknowledged write. If memory runs out, the operating system kills the node.",
        action: "Add memory, or shrink such collections. With sled, you can stop the node and run `polyarch storage \
            convert --config FILE --to fjall`. Convert one node at a time.",
        notes: "The available memory is the lowest of `host.memory_mib`, the control group's limit and what the machine has left. The \
            alarm ends below 50 %. See [Changing the storage \
            backend](../operations/troubleshooting.md#changing-the-storage-backend).",
    },
    AlarmGuide {
        name: "no-answer",
        meaning: "The member does not respond to this command.",
        risk: "Its latest writes that were not yet replicated are unavailable until it runs again. The other members \
            accept reads and writes.",
        action: "On the member's machine, check that the process is running and read the end of its log; `polyarch \
            start --config FILE` starts it. If it is running, check that its advertised address is reachable over UDP, \
            that its clock is correct, and that its certificate has not expired. If its disk is lost, \
            start it with an empty data directory and a running member in its `peers`.",
        notes: "See [A node does not start](../operations/troubleshooting.md#a-node-does-not-start), [Restore one \
            node](../operations/backup.md#restore-one-node).",
    },
    AlarmGuide {
        name: "no-quorum",
        meaning: "For 10 seconds the node has reached no leader with a majority of the voters, or its own voter \
            still waits for the other voters after a start.",
        risk: "Nothing. Writes and default reads of certified keyspaces fail at this node; stale reads and other \
            keyspaces continue.",
        action: "Run `polyarch certify status`, and start or reconnect the missing voters. If a voter waits for a \
            dead one and its own disk was not restored, run `polyarch confirm --without ID --node ADDRESS`. If the \
            majority is lost for good or was restored from backups, remove the lost members and run `polyarch certify \
            voters IDS --new-group`.",
        notes: "See [The restart check](operations.md#the-restart-check), and [how to start a new \
            group](../data/certified.md#recover-from-the-permanent-loss-of-the-quorum).",
    },
    AlarmGuide {
        name: "not-joined",
        meaning: "The node has joined a cluster but is missing its data, and no member is sending it. It rejects \
            reads, writes and logins.",
        risk: "Nothing.",
        action: "Check that a member in the node's `peers` is running and that UDP passes in both directions. The node \
            logs why it cannot connect.",
        notes: "",
    },
    AlarmGuide {
        name: "not-reached",
        meaning: "This node and the named members are running, but there is no route between them, not even through \
            other members.",
        risk: "No data is lost, and both sides accept writes. Keys that both sides write will conflict when the \
            partition ends.",
        action: "Run `polyarch status --node ADDRESS`. If a link was cut, run `polyarch link heal ID --node ADDRESS` \
            at both ends. Otherwise check UDP between the members in both directions, and read the nodes' logs.",
        notes: "",
    },
    AlarmGuide {
        name: "own-stamps-ahead",
        meaning: "The node's timestamps are more than a second ahead of its clock. Either it accepted writes \
            while the clock was ahead, or the clock is now behind.",
        risk: "The node's writes win against later concurrent writes to lww keys. The conflicts are recorded.",
        action: "Correct the node's clock. If the alarm stays, run `polyarch node reset-timestamps SERVER_ID`.",
        notes: "The alarm also ends when the clock reaches the timestamps. Until then, a node that starts without \
            a link treats its corrected clock as [behind](#clock-behind). See [A clock is \
            wrong](../operations/troubleshooting.md#a-clock-is-wrong).",
    },
    AlarmGuide {
        name: "own-writes-lost",
        meaning: "Other members have writes that this node made and no longer has. The node is running on an old \
            image, a backup or an empty directory, and is fetching them.",
        risk: "Writes that only the lost disk had. All other writes are recovered automatically.",
        action: "None if the disk was restored on purpose. Otherwise look for another machine with this server id. If \
            the alarm persists, start any offline member that may have the writes.",
        notes: "The alarm is raised once per lost epoch and process start. `polyarch status` shows the progress, and \
            the node logs an event when it has all writes. If write sets stay missing, check the event log for a feed \
            that a peer could no longer serve. See [twin](#twin).",
    },
    AlarmGuide {
        name: "placement-closed",
        meaning: "The node does not serve a placement that it stores or should store. The root and the other \
            placements continue.",
        risk: "Writes that only this node has are unavailable to the other holders until it opens the placement.",
        action: "The alarm's text has the cause. For damaged data, stop the node and run `polyarch repair --config \
            FILE --placement NAME`. If the node is to hold the placement no longer, run `polyarch placement erase`.",
        notes: "See [Placements](deployment.md#changing-the-holders).",
    },
    AlarmGuide {
        name: "poisoned",
        meaning: "The feed of one origin is quarantined, because this node cannot read one of its write sets, or \
            because it depends on a quarantined origin. Other feeds continue.",
        risk: "Nothing. Later writes of that origin are missing here until the feed resumes; none is skipped.",
        action: "`polyarch quarantine list --node ADDRESS` shows the cause and the remedy, usually an upgrade of this \
            node. Then run `polyarch quarantine retry --node ADDRESS`.",
        notes: "An unreadable write set comes from a newer version, or is corrupt. \
            A quarantine also ends when its cause disappears, for \
            example when another peer sends an intact copy. See [A feed is \
            quarantined](../operations/troubleshooting.md#a-feed-is-quarantined).",
    },
    AlarmGuide {
        name: "ranges-lost",
        meaning: "The ranges or the routing policy of a keyspace were changed concurrently on two nodes. All members \
            use the same result, which can combine both changes.",
        risk: "No stored data. Keys may have another owner than intended, and writes of two owners may have conflicted.",
        action: "Check the result with `polyarch ranges list KEYSPACE`. Setting it again with `polyarch ranges set`, \
            `polyarch keyspace pin` or `polyarch ranges policy`, even unchanged, clears the alarm.",
        notes: "",
    },
    AlarmGuide {
        name: "records-altered",
        meaning: "The node's records differ from what it wrote, because of a corrupt disk or a bug. In a \
            digest-mismatch with this node, this node is the faulty one.",
        risk: "The results of reads at this node.",
        action: "Stop the node, copy its data directory for a bug report, and check the disk. Run `polyarch repair \
            --config FILE` and start the node. If the repair finds nothing, stop the node, move its data directory \
            away, and run `polyarch start --config FILE` with a running member in its `peers`.",
        notes: "See [Two nodes differ](../operations/troubleshooting.md#two-nodes-differ).",
    },
    AlarmGuide {
        name: "redis-limit",
        meaning: "A Redis command, transaction or script was rejected at a limit. The alarm names the limit and the key. \
            It is logged at most once in 10 seconds for each limit.",
        risk: "The request had no effect. A job queue that repeats it stays stopped, and its library may drop the job.",
        action: "Make the request or its key smaller, as the error advises. Under [redis], `script_ms_max` can be raised, and \
            so can a size limit that was lowered.",
        notes: "See [Large transactions](../redis/README.md#large-transactions).",
    },
    AlarmGuide {
        name: "refused",
        meaning: "A connection from another node was rejected. That node runs too old a release, or the two belong to \
            different clusters: one is a founder whose `peers` omit the other.",
        risk: "The other node cannot send its writes.",
        action: "Upgrade a node that is too old. Otherwise find the node that has created a cluster by mistake, and \
            save its data with `polyarch export KEYSPACE FILE`. Stop it, move its data directory aside, list the right \
            cluster in its `peers`, and run `polyarch start --config FILE`. Load the saved data with `polyarch import \
            --replace`.",
        notes: "If new hubs reject your sites, the sites have the right cluster, and perhaps the only copy of its data. \
            Move only the hubs' directories aside, and start one hub with `polyarch start --from-sites`. The alarm ends \
            30 seconds after the last rejection.",
    },
    AlarmGuide {
        name: "reload-failed",
        meaning: "A certificate, key, CA or configuration file is invalid, or the file in `http.jwt.jwks` or \
            `http.jwt.secret`. The node uses the previous certificates, keys or roles.",
        risk: "Nothing while the node runs. A restart with these files can fail.",
        action: "Correct the file that the alarm names, and check it with `polyarch config check FILE`. Certificates \
            and keys are reloaded automatically. After correcting the configuration file, send SIGHUP again.",
        notes: "",
    },
    AlarmGuide {
        name: "revoked-machine",
        meaning: "A machine has dialled with a revoked key: it was replaced or stolen, and still runs. It accepts \
            writes, and cannot send them.",
        risk: "The writes that only this machine has. Totals of its placements exit with status 6.",
        action: "Keep the machine's disk. Stop any newer machine of the site once `polyarch site list` shows no unsent \
            writes. Run `polyarch site invite NAME --replace`, and start the old machine with that invitation. It then \
            sends the writes of its placements, and is the site's machine again. If it was \
            stolen or erased, run `polyarch site abandon NAME` instead.",
        notes: "The alarm lasts until one of the two happens, also if the machine stops dialling. For a member that has \
            no invitation, install a certificate with a new key, and then run `site abandon`. See [Replace a \
            machine](../deployment/sites.md#replace-a-machine).",
    },
    AlarmGuide {
        name: "rule-definition-lost",
        meaning: "A stored merge rule was defined concurrently on two nodes. All nodes use the same winning \
            definition.",
        risk: "No stored data. Documents may be merged differently than intended.",
        action: "Check the rule with `polyarch merge show RULE`. Defining it with `polyarch merge define`, even \
            unchanged, clears the alarm.",
        notes: "",
    },
    AlarmGuide {
        name: "rule-failed",
        meaning: "A stored merge rule raised an error or reached a limit, or a custom rule panicked or did not \
            finish within 250 ms.",
        risk: "No stored data. Reads return the latest of the conflicting values of the rule's fields.",
        action: "Fix a stored rule with `polyarch merge try` and `polyarch merge define`. For a custom rule, \
            increase its version and run the new binary on all members.",
        notes: "",
    },
    AlarmGuide {
        name: "rule-not-applied",
        meaning: "A keyspace's merge rule is disabled, because it is missing or has a different version on the named \
            members. A stored rule is missing on all members if it was removed and assigned concurrently.",
        risk: "No stored data. Reads return the latest of the conflicting values of the rule's fields.",
        action: "Define a missing stored rule again. For a custom rule, run the same binary on all members; during \
            an upgrade, wait. If a member is permanently gone, run `polyarch node remove ID --force`.",
        notes: "",
    },
    AlarmGuide {
        name: "salvage-stuck",
        meaning: "A repair recovered write sets from this node's damaged log, but no reachable member has their \
            dependencies.",
        risk: "The recovered write sets. They are kept, and the node serves no data while they wait.",
        action: "Start any offline member, which may have the dependencies. Otherwise stop the node, save the write \
            sets with `polyarch repair --config FILE --abandon discarded.jsonl`, and start it.",
        notes: "The node raises the alarm after it has waited for 10 s.",
    },
    AlarmGuide {
        name: "salvage-unreadable",
        meaning: "The write sets that a repair recovered from this node's damaged log cannot be read. The node \
            serves no data without them.",
        risk: "Writes that only this node had.",
        action: "Stop the node, run `polyarch repair --config FILE --force` to keep the intact write sets, and start \
            it. Check the disk.",
        notes: "",
    },
    AlarmGuide {
        name: "separate-clusters",
        meaning: "The nodes of the profile belong to different clusters, usually because more than one machine \
            was a founder. Only `polyarch alarms` and `polyarch status --all` detect this.",
        risk: "Each write exists in only one of the clusters, whatever its write concern.",
        action: "Choose the cluster to keep. At each other node, save any data with `polyarch export KEYSPACE FILE \
            --node ADDRESS`. Then stop that node, move its data directory away, list the kept cluster in its `peers`, \
            and run `polyarch start --config FILE`. Load the saved data with `polyarch import --replace`.",
        notes: "",
    },
    AlarmGuide {
        name: "site-copied",
        meaning: "A site has run on two machines at once, with the alarm [`twin`](#twin). The hubs cannot tell whether \
            both have sent all their writes.",
        risk: "The writes of a machine that has stopped between its turns. Totals of the site's placements exit with \
            status 6.",
        action: "Let the unwanted machine run for a minute without clients, and stop it. When the alarm `twin` has \
            ended, run `polyarch site abandon NAME`.",
        notes: "",
    },
    AlarmGuide {
        name: "site-rogue",
        meaning: "A restricted site has sent writes of the root. Polyarch never does that, so someone else uses the \
            site's key.",
        risk: "Nothing in the root, because the writes were dropped. The site's own placements may be damaged.",
        action: "Run `polyarch site revoke NAME`, and replace the machine.",
        notes: "The alarm ends an hour after the last attempt. See [Revoke a stolen \
            machine](../deployment/sites.md#revoke-a-stolen-machine).",
    },
    AlarmGuide {
        name: "slow-script",
        meaning: "A Redis script has run for more than two seconds. The writes of its node wait for it, and at the \
            leader all certified requests do. The alarm names the script's SHA-1, its user and the node.",
        risk: "Nothing is lost. Requests wait until the script ends or reaches `redis.script_ms_max`.",
        action: "Send `SCRIPT KILL` to any node, as that user or as an administrator. The script then writes nothing.",
        notes: "Every member reports the alarm while the script runs. Afterwards its node lists it for a day.",
    },
    AlarmGuide {
        name: "snapshot-failed",
        meaning: "The node needs a snapshot, because no member's log still has its missing writes, and at least six \
            attempts in a row made no progress. It keeps retrying.",
        risk: "Nothing. Reads at this node are stale.",
        action: "The alarm's text has the last error. Usually the disk is too small: the node temporarily stores its \
            records three times, and twice `disk_reserve_mib` must remain free. Otherwise check the network.",
        notes: "",
    },
    AlarmGuide {
        name: "stamp-ahead",
        meaning: "A write has a timestamp that is more than an hour ahead of this node's clock.",
        risk: "As with `clock-offset`.",
        action: "Compare the clocks of this node and of the writer with a trusted clock, and correct the wrong one. The \
            writer's server id begins the GTID; 0 stands for the leader of the voters.",
        notes: "",
    },
    AlarmGuide {
        name: "state-damaged",
        meaning: "The background check or a read found corruption in the state store. If its log or another member has \
            the data, the node restarts by itself and rebuilds the state store.",
        risk: "Nothing if its log or an intact member has the data. Otherwise the damaged records, and the next start.",
        action: "None if the alarm's text says that the node fetches, restarts or has set the state store aside. \
            Afterwards, check the disk and delete `state.damaged-N` and `log.damaged-N`. Otherwise follow that text.",
        notes: "See [A state store is damaged](../operations/troubleshooting.md#a-state-store-is-damaged). The \
            node does not rebuild in these cases:\n\n\
            - The log is incomplete or damaged, and no other member has the missing writes, as on a single node. \
            Run `polyarch backup` before any restart, and [restore](../operations/backup.md) that backup. This \
            works if sled still has the damaged records in memory. If it fails, restore an older backup.\n\
            - The disk has no space for a copy of the state store and the log. Free disk space.\n\
            - The node stopped at a damaged record before it had a link. If another member is intact, stop the \
            node and run `polyarch repair`.\n\
            - Three directories `state.damaged-N` exist. Replace the disk, or delete them.\n\
            - `cluster.auto_rebuild` is `false`. Stop the node and run `polyarch repair`.\n\n\
            If all nodes with the data have [stopped writing](#storage-failed) at a damaged record, restore a \
            backup.\n\n\
            Until a rebuilt node has caught up, it can raise `own-writes-lost` and `voter-restored` for a moment. \
            As a voter, it then waits for all other voters. If the member with the missing writes is lost during \
            the rebuild, the node stays without data. `salvage-stuck` or the text of this alarm then explains how \
            to start it without those writes.\n\n\
            An application that embeds a `Node` has to restart itself when `Node::restart_needed` completes.",
    },
    AlarmGuide {
        name: "state-failed",
        meaning: "The state store met a full disk, an I/O error or corruption, and accepts no checkpoints until the \
            node restarts. Reads of records that are not in memory may fail.",
        risk: "No write since the last checkpoint, because the log has those. Corruption can affect older records. \
            The node rejects writes once four times `memtable_mib` are in memory.",
        action: "If state-damaged is also active, follow that alarm. Otherwise free disk space or fix the disk, then \
            restart the node. If it does not start, run `polyarch repair --config FILE`.",
        notes: "Writes also stop when one cannot read its record. See [settings](settings.md#storage), \
            [storage-failed](#storage-failed), [A node does not \
            start](../operations/troubleshooting.md#a-node-does-not-start).",
    },
    AlarmGuide {
        name: "storage-failed",
        meaning: "A disk write failed, or the disk returned invalid data. The node has stopped writing and closed its \
            links. Reads continue.",
        risk: "Writes that were in progress; their clients received an unknown outcome. With `durability = \
            \"interval\"`, also the most recent acknowledged writes.",
        action: "Fix the disk error in the node's log, then restart the node. The other members send it the missing \
            writes. If it does not start, run `polyarch repair --config FILE`.",
        notes: "See [A node does not start](../operations/troubleshooting.md#a-node-does-not-start).",
    },
    AlarmGuide {
        name: "told-removed",
        meaning: "Another member reports that this node was removed from the cluster. The node serves no data and has \
            no links.",
        risk: "Writes that only this node has are unavailable to the others until it is readmitted.",
        action: "If the removal was intended, stop the node; if it was from a placement, erase that placement instead. \
            Otherwise run `polyarch node rejoin ID --node ADDRESS` with the address of another member.",
        notes: "",
    },
    AlarmGuide {
        name: "topology-lost",
        meaning: "Two topologies were set concurrently. All members use the same winning topology.",
        risk: "Nothing.",
        action: "Check the topology with `polyarch topology show`. Setting it with `polyarch topology set`, even \
            unchanged, clears the alarm.",
        notes: "",
    },
    AlarmGuide {
        name: "twin",
        meaning: "Two running processes have one server id, because a machine was cloned or a node was started twice. \
            Both accept plain writes, and take turns at sending them. They reject sequence and snowflake ids, writes to keys with an \
            owner, certified writes, retries and administration.",
        risk: "The writes of a process since its last turn, if you erase its disk. Totals of its placements exit with \
            status 6.",
        action: "Disconnect the clients of the unwanted process, wait a minute for its turn, and stop it; the alarm's \
            text has both addresses. The alarm ends within 15 seconds. To keep the second machine, add it as a new \
            member with another directory.",
        notes: "Another cause is a backup that was restored while the original still runs. See \
            [Join](../deployment/topologies.md#join).",
    },
    AlarmGuide {
        name: "unconfirmed",
        meaning: "Since it started or became the owner of a range, the node has not received a response from enough \
            members, so it may be missing writes. A conditional write, a Redis write whose reply depends on stored data, \
            a retry or a request for sequence ids was rejected.",
        risk: "Nothing. Plain reads and writes continue.",
        action: "Start or reconnect the named members, or remove those that are gone for good. If those members have \
            no writes that this node needs, run `polyarch confirm --without ID --node ADDRESS`.",
        notes: "See [Coordination](keys.md#confirmation).",
    },
    AlarmGuide {
        name: "unreadable",
        meaning: "A member sends messages that this node's version does not understand. The two have no link, and \
            retry every 10 seconds.",
        risk: "Nothing. Without another route, the two do not receive each other's writes.",
        action: "Upgrade this node. If both run the same version, keep both logs for a bug report.",
        notes: "",
    },
    AlarmGuide {
        name: "upgrade-unfinished",
        meaning: "The node has run its release for a day, and the cluster has not finished the upgrade. The text names \
            the members and restricted sites that have not reported the release, and the members that postpone it.",
        risk: "No data. The features and repairs that need every member stay disabled.",
        action: "Upgrade and start the named machines, or remove those that are gone for good. To finish without a \
            restricted site, run `polyarch upgrade finish --without ID`. To end a postponement, run \
            `polyarch upgrade finish`.",
        notes: "In a star, only the hubs raise it. See [Upgrading](../operations/upgrade.md#finishing-an-upgrade).",
    },
    AlarmGuide {
        name: "voter-disk-slow",
        meaning: "Consecutive syncs of the node's Raft log have each taken over 500 ms, and 2.5 seconds in total.",
        risk: "Nothing. A leader hands over if the voters with fast disks are a majority. Commits do not wait for \
            one slow follower.",
        action: "Check the disk of the node's data directory. To replace the voter, run `polyarch certify voters` \
            with another member.",
        notes: "See [Replace a voter](../data/certified.md#replace-a-voter).",
    },
    AlarmGuide {
        name: "voter-failed",
        meaning: "An error has stopped this node's voter. The node starts the voter again every 10 seconds.",
        risk: "Nothing while a majority of the voters runs.",
        action: "The alarm's text has the error. Free disk space or fix the disk. If the Raft log is damaged, stop \
            the node, delete the directory `raft` in its data directory, and start the node while the other voters \
            run.",
        notes: "",
    },
    AlarmGuide {
        name: "voter-lagging",
        meaning: "A voter has not responded to this leader for 10 seconds, or is that far behind.",
        risk: "Nothing, and commits do not wait for it. The group survives one failure less.",
        action: "Check the voter's process, disk and links. To replace it, run `polyarch certify voters` with \
            another member.",
        notes: "See [Replace a voter](../data/certified.md#replace-a-voter).",
    },
    AlarmGuide {
        name: "voter-restored",
        meaning: "A member has seen this voter further than its disk is, so the disk was restored from an image.",
        risk: "Nothing if the alarm appears at the start. If the voter had already voted, committed transactions can \
            be missing from the group, which raises `certified-branch`.",
        action: "Start all voters. The voter catches up once each of them has responded.",
        notes: "",
    },
    AlarmGuide {
        name: "voters-diverged",
        meaning: "The voters have committed two branches, because a disk was restored from an image. Certified \
            requests fail until a new group starts.",
        risk: "Nothing more is lost. Transactions since the restore may have read outdated values, and keys that both \
            branches wrote have conflicting values.",
        action: "Start all members, and remove those that are lost. Run `polyarch certify voters IDS --new-group` \
            with the voters from the alarm's text. Then check the data as for `certified-branch`.",
        notes: "A restart does not end this alarm. After the new group has started, `polyarch conflicts list \
            --keyspace NAME` prints the keys that both branches wrote. See [After an unnoticed \
            restore](operations.md#after-an-unnoticed-restore).",
    },
    AlarmGuide {
        name: "write-malformed",
        meaning: "The node has made a write set that other nodes could not read, and has discarded it. This is a bug in \
            Polyarch.",
        risk: "Nothing that was acknowledged. A client's write was rejected, or garbage stays on disk.",
        action: "Report the alarm's text, with the rejected request if there was one.",
        notes: "This is a one-time event.",
    },
];
