# shellcheck shell=bash
# What .ci/run and .ci/long share: timed steps, and the selection of Rust tests.

. .ci/install.sh

export CARGO_TERM_COLOR=never
export CARGO_TERM_PROGRESS_WHEN=never
export RUST_BACKTRACE=1

rows=()
current=
started=0
may_mount=true
background=
selected_parts=()

# step NAME COMMAND...: runs a command under a heading and records its duration.
step() {
    current=$1
    started=$SECONDS
    shift
    printf '\n=== %s\n$ %s\n' "$current" "$*"
    "$@"
    end_step
}

end_step() {
    rows+=("| $current | $((SECONDS - started)) |")
    printf -- '--- %s: %d s\n' "$current" "$((SECONDS - started))"
    current=
}

# is_selected PART...: whether `selected_parts` has any of them.
is_selected() {
    local part
    for part in "$@"; do
        if [[ " ${selected_parts[*]} " == *" $part "* ]]; then return; fi
    done
    return 1
}

# print_summary STATUS
print_summary() {
    local status=$1
    if [ -n "$current" ]; then
        current="$current (FAILED)"
        end_step
    fi
    $may_mount || printf '\nNOT RUN: the tests that need mounts, because mounts are not permitted.\n'
    printf '\n| step | seconds |\n|---|---:|\n'
    printf '%s\n' "${rows[@]}" "| **all** | $SECONDS |"
    if [ "$status" -eq 0 ]; then
        printf '\nAll steps passed.\n'
    else
        printf '\nFailed with status %d.\n' "$status"
    fi
}

clean_up() {
    local status=$?
    [ -z "$background" ] || kill -- "-$background" 2> /dev/null || true
    print_summary "$status"
}
trap clean_up EXIT
# Otherwise the summary would have the status of the last finished command.
trap "exit 130" INT
trap "exit 143" TERM

# start_background COMMAND...: runs a command at idle priority. It gets the CPU time that the waiting tests leave.
start_background() {
    mkdir -p "$target"
    background_log=$target/$(basename "$0")-background.log
    # In a process group of its own, so that a failure of another step ends all of it.
    set -m
    {
        chrt --idle --pid 0 "$BASHPID"
        "$@"
    } < /dev/null > "$background_log" 2>&1 &
    background=$!
    set +m
}

# Waits for that command, prints its output and returns its status.
finish_background() {
    local status=0
    wait "$background" || status=$?
    background=
    cat "$background_log"
    return "$status"
}

# Installs what the tests of .ci/run need.
prepare_tests() {
    command -v cargo > /dev/null || fail 'cargo is missing: install the Rust version that Cargo.toml names'
    need cc:gcc c++:g++ git:git openssl:openssl redis-server:redis-server redis-cli:redis-tools curl:curl jq:jq \
        python3:python3 kill:procps
    need_node
    need_nginx
    need_postgresql
    [ -x /usr/sbin/pgbouncer ] || need pgbouncer:pgbouncer
    [ -e /usr/include/stdio.h ] || install_packages libc6-dev
    # The tests of full disks mount file systems in their own namespaces.
    if ! unshare -rm mount -t tmpfs tmpfs /tmp && ! unshare -m mount -t tmpfs tmpfs /tmp; then
        may_mount=false
    fi
    cargo --version
    cargo fetch --locked
}

cargo_test() {
    cargo test-all --locked --no-fail-fast "$@"
}

# Prints `NAME ... ignored, REASON` for each ignored test. The harness prints a reason only when it skips the test.
ignored_tests() {
    local listed names
    listed=$(cargo_test --quiet --tests -- --list --ignored | sed -n 's/: test$//p') || return
    mapfile -t names <<< "$listed"
    cargo_test --tests -- --exact "${names[@]}" 2> /dev/null | sed -n 's/^test \(.* \.\.\. ignored, \)/\1/p'
}

# run_ignored TESTS: runs the tests in these lines of `ignored_tests`.
run_ignored() {
    local names
    $may_mount || set -- "$(grep -v 'needs mounts' <<< "$1")"
    [ -n "$1" ] || fail 'no ignored test is selected'
    mapfile -t names < <(cut -d ' ' -f 1 <<< "$1")
    cargo_test --tests -- --ignored --exact "${names[@]}"
}

# run_with_programs TESTS: the upgrades are rolling restarts here, because building a release takes minutes.
run_with_programs() {
    POLYARCH_OLD_BINARY=$(built polyarch) run_ignored "$1"
}

# The ignored tests whose reason names .ci/run.
tests_with_programs() {
    local tests
    tests=$(ignored_tests | grep -F .ci/run)
    run_with_programs "$tests"
}

# built NAME: the path of a binary that `cargo test-all` has built.
built() {
    printf '%s/debug/%s' "$target" "$1"
}
