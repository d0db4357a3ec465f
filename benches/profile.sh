#!/usr/bin/env bash
# Where the processor time of a write goes, room by room: samples of all nodes, sorted by the names of functions.
set -euo pipefail
export LC_ALL=C

if [[ ${1-} == -h || ${1-} == --help ]]; then
    cat << 'END'
Usage: benches/profile.sh [ARGUMENTS OF `polyarch bench load`]

Prints microseconds for an operation, all nodes together. Needs `cargo build --release`, or another
program in POLYARCH; the Debian packages linux-perf and jq; and root, to see into the kernel.

Example:
  benches/profile.sh put --clients 16 --pipeline 16
END
    exit
fi
hash perf jq 2> /dev/null || { echo 'error: apt-get install linux-perf jq' >&2 && exit 2; }
polyarch=${POLYARCH:-$(dirname "${BASH_SOURCE[0]}")/../target/release/polyarch}

# A function is in the first room that it matches, and what was inlined into it with it.
export ROOMS='the kernel=^\[k\]
allocating, freeing, counting references= _?mi_|drop_in_place|drop_slow|bytes::bytes::|raw_vec
hash chain, digest, checksums=blake3|crc32|xxh|[dD]igest
QUIC and TLS=quinn|rustls|ring_core| ring::|aes|gcm|polyarch_transport
encoding and decoding=postcard|serde|::encode|::decode
memtable, log and state=polyarch_store|hashbrown|memcmp|sled|fjall|lsm_tree|quick_cache|ZSTD|HUF_|lz4
the replica=polyarch_protocol|polyarch_crdt|crdts|btree
copying memory=memmove|memcpy|memset
runtime and the rest of the node=.'

directory=$(mktemp -d)
trap 'rm -r "$directory"' EXIT

microseconds=$(perf record -q -F 999 -o "$directory/samples" -- "$polyarch" bench load "$@" --json \
    | jq '10 * .runs[0].cpu_s_per_100k.sum')
# These are the threads of nodes that work under load; fjall has none of its own.
perf report -q -i "$directory/samples" --fields sample,comm,symbol -t $'\t' | awk -F '\t' -v all="$microseconds" '
    BEGIN {
        rooms = split(ENVIRON["ROOMS"], lines, "\n")
        for (at = 1; at <= rooms; at++) { split(lines[at], room, "="); name[at] = room[1]; pattern[at] = room[2] }
    }
    $2 ~ /^(driver|tokio|checkpoint)/ {
        for (at = 1; at < rooms && $3 !~ pattern[at]; at++);
        samples[at] += $1; sum += $1
    }
    END {
        print "| room | µs |\n|---|---:|"
        for (at = 1; at <= rooms; at++) printf "| %s | %.1f |\n", name[at], all * samples[at] / sum
        printf "| all | %.1f |\n", all
    }'
