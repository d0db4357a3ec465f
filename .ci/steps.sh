# shellcheck shell=bash
# What .ci/run and .ci/long share: the build settings, timed steps and the installation of packages.

# For the builds of tools and of earlier releases, which have their own profiles.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
export CARGO_TERM_COLOR=never
export CARGO_TERM_PROGRESS_WHEN=never
export RUST_BACKTRACE=1

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
rows=()
current=
started=0
may_mount=true
background=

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

# start_background COMMAND...: runs a command at idle priority. It gets the CPU time that the waiting tests leave.
start_background() {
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

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# install_packages PACKAGE...: needs root and apt.
install_packages() {
    if [ "$(id -u)" -ne 0 ] || ! command -v apt-get > /dev/null; then
        fail "install these packages first: $*"
    fi
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"
}

# need PROGRAM:PACKAGE...: installs the packages of the programs that are missing.
need() {
    local pair missing=()
    for pair in "$@"; do
        command -v "${pair%:*}" > /dev/null || missing+=("${pair#*:}")
    done
    [ ${#missing[@]} -eq 0 ] || install_packages "${missing[@]}"
}

# need_conda PROGRAM PACKAGE=VERSION: if the program is missing, installs it from conda-forge and adds it to PATH.
need_conda() {
    local prefix=$target/tools/${2/=/-}
    export PATH=$PATH:$prefix/bin
    if command -v "$1" > /dev/null; then return; fi
    command -v micromamba > /dev/null || fail "install $1, or micromamba, which fetches $2 from conda-forge"
    rm -rf "$prefix"
    micromamba create --yes --prefix "$prefix" --channel conda-forge "$2"
}

# need_crate NAME VERSION: a program written in Rust. Without micromamba, the first call compiles it, which takes minutes.
need_crate() {
    if command -v micromamba > /dev/null; then
        need_conda "$1" "$1=$2"
    elif ! command -v "$1" > /dev/null; then
        cargo install --quiet --debug --locked --root "$target/tools" --version "$2" "$1"
        export PATH=$PATH:$target/tools/bin
    fi
}

need_cargo_deny() {
    need_crate cargo-deny 0.19.0
}

# Installs what deploy/build-deb.sh needs.
need_cargo_deb() {
    need dpkg-shlibdeps:dpkg-dev xz:xz-utils
    cargo install --quiet --debug --locked --root "$target/tools" --version 3.8.0 cargo-deb
    export PATH=$target/tools/bin:$PATH
}

# The tests start their own servers, so the package must not create and start its default one.
need_postgresql() {
    if command -v initdb > /dev/null || compgen -G '/usr/lib/postgresql/*/bin/initdb' > /dev/null; then return; fi
    [ "$(id -u)" -eq 0 ] || fail 'install this package first: postgresql'
    install -D -m 644 /dev/stdin /etc/postgresql-common/createcluster.d/tests.conf <<< 'create_main_cluster = false'
    install_packages postgresql
}

# Installs what the tests of .ci/run need.
prepare_tests() {
    command -v cargo > /dev/null || fail 'cargo is missing: install the Rust version that Cargo.toml names'
    # Debian installs nginx there.
    export PATH=$PATH:/usr/sbin
    local nginx_before
    nginx_before=$(command -v nginx || true)
    need cc:gcc c++:g++ git:git openssl:openssl redis-server:redis-server redis-cli:redis-tools curl:curl jq:jq \
        python3:python3 node:nodejs kill:procps nginx:nginx-light
    # The package enables a service on port 80. The tests start their own nginx.
    if [ -z "$nginx_before" ]; then
        invoke-rc.d nginx stop || true
        update-rc.d nginx disable || true
    fi
    need_postgresql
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

# The ignored tests whose reason names .ci/run. The upgrades are rolling restarts here, because building a release
# takes minutes.
tests_with_programs() {
    local tests
    tests=$(ignored_tests | grep -F .ci/run)
    POLYARCH_OLD_BINARY=$(built polyarch) run_ignored "$tests"
}

# built NAME: the path of a binary that `cargo test-all` has built.
built() {
    printf '%s/debug/%s' "$target" "$1"
}
