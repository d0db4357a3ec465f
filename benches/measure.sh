#!/usr/bin/env bash
# Measures everything that docs/benchmarks.md, benches/comparisons.md and benches/scale.md report, and rewrites their
# tables and the chart.
set -euo pipefail
export LC_ALL=C
# A node would take these as settings, and a test as options.
unset "${!POLYARCH_@}"

usage() {
    cat << 'END'
Usage: benches/measure.sh [OPTIONS] [SECTION...]

  --polyarch FILE  the binary [default: target/dist/polyarch, which deploy/build-dist.sh writes]
  --build TEXT     the kind of build, such as 'release build'; needed unless that script built it
  --rounds N       measurements of each result [default: 3, and 1 for million, stars and links]
  --again          discard the earlier rounds of these sections
  --install        first install the other systems, and build the default binary, as
                   benches/compare.sh does

Sections, all by default:

  orders documents writes commands queues    the comparisons with other systems
  million lists lag recovery growth sites    Polyarch alone
  stars links

Each finished round is kept in target/benchmarks, under the binary's hash, so the same command
continues an interrupted run. At the end, the script replaces the files of the given sections in
benches/results, and runs benches/report. The other sections keep their results, builds and dates.

Allow two hours on two cores, during which nothing else should run. The sections recovery, sites,
stars and links also compile the test harness; their nodes run the given binary. The data is stored
in TMPDIR, which must be on a disk. Needs jq, redis-benchmark and Python 3.11 or newer.
END
}

here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$here/../target}")
all_sections=(orders documents writes commands queues million lists lag recovery growth sites stars links)
polyarch=$target/dist/polyarch
build=
rounds=
repeats=
installs=
sections=()

# shellcheck source-path=SCRIPTDIR
source "$here/measure/sections.sh"

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

# The description that deploy/build-dist.sh has left, if it belongs to this binary.
describe_build() {
    [ ! -f "$polyarch.build" ] || sed -n "s/^$hash //p" "$polyarch.build"
}

# describe_setup SECTION
describe_setup() {
    jq --null-input --compact-output --arg version "${version#polyarch }" --arg build "$build" \
        --arg date "$(date --utc --reference "$kept/$1.1.jsonl" +%F)" \
        --arg cores "$(nproc)" --arg cpu "$(sed -n '/^model name/ { s/.*: //p; q }' /proc/cpuinfo)" \
        --arg memory_gib "$(awk '/^MemTotal/ { printf "%.0f", $2 / 2 ^ 20 }' /proc/meminfo)" \
        --arg file_system "$file_system" \
        '$ARGS.named | to_entries[] | {table: "setup", row: [.key, .value], values: {}}'
}

# measure_section SECTION: a round counts only once it is complete.
measure_section() {
    local round count=${rounds:-3} begun
    # The first two take long, and the links limit the times of the third.
    [[ ! $1 =~ ^(million|stars|links)$ ]] || count=${rounds:-1}
    for ((round = 1; round <= count; round++)); do
        [ ! -e "$kept/$1.$round.jsonl" ] || continue
        printf '=== %s, round %d of %d\n' "$1" "$round" "$count" >&2
        begun=$SECONDS
        "section_$1" > "$kept/partial"
        mv "$kept/partial" "$kept/$1.$round.jsonl"
        printf -- '--- %d s\n' "$((SECONDS - begun))" >&2
    done
}

publish() {
    local section
    for section in "${sections[@]}"; do
        describe_setup "$section" | cat - "$kept/$section".*.jsonl > "$here/results/$section.jsonl"
    done
    python3 -B "$here/report"
}

while [ $# -gt 0 ]; do
    case $1 in
        --polyarch)
            [ -n "${2-}" ] || fail '--polyarch takes a file'
            polyarch=$(realpath --canonicalize-missing -- "$2")
            shift
            ;;
        --build)
            [ -n "${2-}" ] || fail '--build takes a description'
            build=$2
            shift
            ;;
        --rounds)
            [[ ${2-} =~ ^[1-9]$ ]] || fail '--rounds takes a number from 1 to 9'
            rounds=$2
            shift
            ;;
        --again) repeats=1 ;;
        --install) installs=1 ;;
        -h | --help)
            usage
            exit
            ;;
        *)
            [[ $1 =~ ^[a-z]+$ && " ${all_sections[*]} " == *" $1 "* ]] || fail "unknown option or section $1; see --help"
            sections+=("$1")
            ;;
    esac
    shift
done
[ ${#sections[@]} -gt 0 ] || sections=("${all_sections[@]}")

if [ -n "$installs" ]; then
    "$here/compare.sh" --install-only
    if [ "$polyarch" = "$target/dist/polyarch" ]; then "$here/../deploy/build-dist.sh" > /dev/null; fi
fi
for program in jq python3 redis-benchmark; do
    command -v "$program" > /dev/null || fail "$program is missing; pass --install"
done
[ -e "$polyarch" ] || fail "'$polyarch' does not exist; run deploy/build-dist.sh, or pass --polyarch"
version=$("$polyarch" --version 2> /dev/null) || fail "'$polyarch' is not a Polyarch binary"
# The version of a test build or an unoptimized build ends with a warning.
[[ $version =~ ^polyarch\ [^\ ]+$ ]] || fail "'$polyarch' is not an optimized Polyarch binary: $version"
hash=$(sha256sum < "$polyarch" | cut -d ' ' -f 1)
build=${build:-$(describe_build)}
[ -n "$build" ] || fail "deploy/build-dist.sh has not built '$polyarch'; describe it with --build"
file_system=$(df --output=fstype "${TMPDIR:-/tmp}" | tail -n 1)
[[ ! $file_system =~ ^(tmpfs|ramfs)$ ]] || fail 'syncs cost nothing in memory; set TMPDIR to a directory on a disk'

kept=$target/benchmarks/${hash:0:16}
mkdir -p "$kept"
if [ -n "$repeats" ]; then
    for section in "${sections[@]}"; do rm -f "$kept/$section".*.jsonl; done
fi
for section in "${sections[@]}"; do
    measure_section "$section"
done
publish
