# shellcheck shell=bash
# What the scripts with several steps share: timed steps, background jobs, and the programs of the Rust tests.

. .ci/install.sh

export CARGO_TERM_COLOR=never CARGO_TERM_PROGRESS_WHEN=never RUST_BACKTRACE=1

# The output of background jobs stays here after a failure.
logs=$target/ci/$(basename "$0")-logs
rm -rf "$logs"
mkdir -p "$logs"
background=()

# step NAME COMMAND...: runs a command under a heading, and records its duration.
step() {
    local name=$1 started=$SECONDS
    shift
    printf '\n=== %s\n$' "$name"
    printf ' %q' "$@"
    echo
    echo "| $name | FAILED or interrupted |" > "$logs/running-$BASHPID"
    "$@"
    rm "$logs/running-$BASHPID"
    echo "| $name | $((SECONDS - started)) |" >> "$logs/steps"
}

# start_background COMMAND...: in a process group of its own, so that a failure of another step ends all of it.
start_background() {
    set -m
    "$@" < /dev/null > "$logs/job-${#background[@]}" 2>&1 &
    background+=("$!")
    set +m
}

# Waits for those commands, and prints their output. The output of a failed command comes last.
finish_background() {
    local index status=0
    for index in "${!background[@]}"; do
        wait "${background[index]}" || status=$?
        cat "$logs/job-$index"
        [ "$status" -eq 0 ] || return "$status"
    done
    background=()
}

# when_idle COMMAND...: in a background job. The command gets only the CPU time that waiting tests leave.
when_idle() {
    chrt --idle --pid 0 "$BASHPID"
    "$@"
}

clean_up() {
    local status=$?
    kill -- "${background[@]/#/-}" 2> /dev/null || true
    printf '\n| step | seconds |\n|---|---:|\n'
    cat "$logs/steps" "$logs"/running-* 2> /dev/null || true
    printf '| **all** | %d |\n\n' "$SECONDS"
    if [ "$status" -eq 0 ]; then echo 'All steps passed.'; else echo "Failed with status $status; see also $logs"; fi
}
trap clean_up EXIT
# Otherwise the summary would have the status of the last finished command.
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

# Installs what the Rust tests of .ci/run need.
prepare_tests() {
    command -v cargo > /dev/null || fail 'cargo is missing: install the Rust version that Cargo.toml names'
    need cc:gcc c++:g++ git:git openssl:openssl redis-server:redis-server redis-cli:redis-tools curl:curl jq:jq \
        python3:python3 kill:procps
    [ -e /usr/include/stdio.h ] || install_packages libc6-dev
    need_node
    need_nginx
    need_postgresql
    need_crate cargo-nextest 0.9.132
    cargo --version
    cargo fetch --locked
}
