#!/usr/bin/env bash
# Builds the binary of the Debian package, the image and the benchmarks.
set -euo pipefail

usage() {
    cat << 'END'
Usage: deploy/build-dist.sh [--profdata FILE]

Builds target/dist/polyarch with profile-guided optimization, and prints its path. It builds an
instrumented binary, trains it with benches/train.sh, and builds again with the profile. A step
whose inputs have not changed is skipped.

  --profdata FILE  use this profile instead of training, such as target/pgo/polyarch.profdata of an
                   earlier run with the same compiler. Functions that have changed since then are
                   optimized without it

Training needs redis-benchmark, redis-cli, curl, and an llvm-profdata of the compiler's LLVM
version: run `rustup component add llvm-tools`, or name one in LLVM_PROFDATA. If one of them is
missing, the script builds the plain `dist` profile.
END
}

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

profile=
case ${1-} in
    '') ;;
    --profdata)
        [[ $# -eq 2 && -f $2 && -s $2 ]] || fail '--profdata takes a file that is not empty'
        profile=$(realpath -- "$2")
        ;;
    -h | --help)
        usage
        exit
        ;;
    *) fail "unknown option $1; see --help" ;;
esac

[ -z "${CARGO_TARGET_DIR-}" ] || CARGO_TARGET_DIR=$(realpath --canonicalize-missing "$CARGO_TARGET_DIR")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# A developer's setting would override the profile, and an incremental build is optimized less.
export CARGO_INCREMENTAL=0
target=${CARGO_TARGET_DIR:-$PWD/target}
pgo=$target/pgo
binary=$target/dist/polyarch
compiler=$(rustc --version --verbose)
host=$(sed -n 's/^host: //p' <<< "$compiler")
llvm_major=$(sed -n 's/^LLVM version: \([0-9]*\).*/\1/p' <<< "$compiler")

# The format of raw profiles changes between major versions of LLVM.
find_profdata() {
    local candidate
    for candidate in ${LLVM_PROFDATA:+"$LLVM_PROFDATA"} "$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" \
        "llvm-profdata-$llvm_major" llvm-profdata; do
        if [[ $("$candidate" --version 2> /dev/null) == *"LLVM version $llvm_major."* ]]; then
            echo "$candidate"
            return
        fi
    done
}

list_missing_tools() {
    local program
    [ -n "$(find_profdata)" ] || echo "llvm-profdata of LLVM $llvm_major"
    for program in redis-benchmark redis-cli curl; do
        command -v "$program" > /dev/null || echo "$program"
    done
}

# build NAME FLAG: each kind of build has its own target directory, so that none invalidates another.
build() {
    local flags IFS=$' \t\n'
    read -ra flags <<< "${RUSTFLAGS-}"
    flags+=("$2")
    # Unlike RUSTFLAGS, this variable allows spaces in a path. With --target, build scripts do not get the flags.
    IFS=$'\x1f'
    CARGO_ENCODED_RUSTFLAGS="${flags[*]}" cargo build --locked --profile dist --target "$host" --target-dir "$pgo/$1"
}

# Writes `profile`, unless it comes from the same binary and loads.
train() {
    local instrumented=$pgo/instrumented/$host/dist/polyarch inputs
    build instrumented "-Cprofile-generate=$pgo/raw"
    inputs=$(cat "$instrumented" benches/train.sh benches/train-job.lua | sha256sum)
    if [ -s "$profile" ] && cmp -s - "$pgo/trained" <<< "$inputs"; then return; fi
    rm -rf "$pgo/raw" "$pgo/trained"
    # With %m, each process adds its counts to one file.
    LLVM_PROFILE_FILE=$pgo/raw/%m.profraw benches/train.sh "$instrumented" >&2
    "$(find_profdata)" merge --output="$profile" "$pgo/raw"
    echo "$inputs" > "$pgo/trained"
}

optimize() {
    local used=$pgo/optimized/polyarch.profdata
    # A new profile changes the code of every crate.
    if ! cmp -s "$profile" "$used"; then
        rm -rf "$pgo/optimized"
        install -D -m 644 "$profile" "$used"
    fi
    build optimized "-Cprofile-use=$used"
    install -D "$pgo/optimized/$host/dist/polyarch" "$binary"
}

# finish DESCRIPTION: benches/measure.sh publishes the description. The hash shows whether it is still true.
finish() {
    printf '%s %s\n' "$(sha256sum < "$binary" | cut -d ' ' -f 1)" "$1" > "$binary.build"
    echo "$binary"
}

if [ -z "$profile" ]; then
    missing=$(list_missing_tools | paste -s -d , | sed 's/,/, /g')
    if [ -n "$missing" ]; then
        echo "warning: building without profile-guided optimization, which needs $missing; see --help" >&2
        cargo build --locked --profile dist
        finish 'dist build without profile-guided optimization'
        exit
    fi
    profile=$pgo/polyarch.profdata
    train
fi
optimize
finish 'dist build with profile-guided optimization'
