# shellcheck shell=bash
# Installs what the checks and benchmarks need, unless it is there. Debian's packages need root; the rest goes to
# target/tools or node_modules. Source this file in the root of the repository.

# For the builds of tools and of earlier releases, which have their own profiles.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
export PYTHONDONTWRITEBYTECODE=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_QUIET=1
export npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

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

# install_conda PREFIX PACKAGE...
install_conda() {
    command -v micromamba > /dev/null || fail "install micromamba, which fetches ${*:2} from conda-forge"
    rm -rf "$1"
    micromamba create --yes --prefix "$1" --override-channels --channel conda-forge "${@:2}"
}

# need_conda PROGRAM PACKAGE=VERSION: if the program is missing, installs it from conda-forge and adds it to PATH.
need_conda() {
    local prefix=$target/tools/${2/=/-}
    export PATH=$PATH:$prefix/bin
    command -v "$1" > /dev/null || install_conda "$prefix" "$2"
}

# need_crate NAME VERSION: a program written in Rust. Without micromamba, the first call compiles it, which takes minutes.
need_crate() {
    if command -v micromamba > /dev/null; then
        need_conda "$1" "$1=$2"
    elif ! command -v "$1" > /dev/null; then
        echo "Compiling $1, which takes a few minutes once." >&2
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

need_nginx() {
    # Debian installs it there.
    export PATH=$PATH:/usr/sbin
    if command -v nginx > /dev/null; then return; fi
    install_packages nginx-light
    # The package enables a service on port 80. The tests start their own nginx.
    invoke-rc.d nginx stop || true
    update-rc.d nginx disable || true
}

# need_browser PACKAGE: unless CHROMIUM names another.
need_browser() {
    command -v "${CHROMIUM:-$1}" > /dev/null || install_packages "$1" fonts-dejavu-core fonts-inter
}

need_pip() {
    python3 -c 'import ensurepip' 2> /dev/null || install_packages python3-venv
}

# need_venv NAME REQUIREMENTS: sets `tools` to a Python environment with these lines of a requirements file.
need_venv() {
    need_pip
    tools=$target/tools/$1
    if cmp -s - "$tools/installed" <<< "$2"; then return; fi
    python3 -m venv --clear "$tools"
    echo "$2" > "$tools/requirements.txt"
    "$tools/bin/pip" install --no-compile --requirement "$tools/requirements.txt"
    mv "$tools/requirements.txt" "$tools/installed"
}

need_python_tools() {
    need_venv python-client "$(< clients/python/tests/requirements.txt)"
}

# Debian's Node.js is too old, so a missing one comes from conda-forge.
need_node() {
    local major=26
    local prefix=$target/tools/nodejs-$major
    local found
    found=$(node --print 'parseInt(process.versions.node)' 2> /dev/null) || found=0
    [ "$found" -lt "$major" ] || return 0
    [ -x "$prefix/bin/node" ] || install_conda "$prefix" "nodejs=$major"
    export PATH=$prefix/bin:$PATH
}

# need_modules DIRECTORY: those of its lock file.
need_modules() {
    need_node
    [ "$1/node_modules/.package-lock.json" -nt "$1/package-lock.json" ] ||
        env --chdir "$1" npm ci --include=dev --ignore-scripts
}

# need_modules_in DIRECTORY SOURCE: the same for the lock file in SOURCE.
need_modules_in() {
    mkdir -p "$1"
    cp --update "$2"/package{,-lock}.json "$1"
    need_modules "$1"
}

# Each example installs its own dependencies, and builds the JavaScript client.
need_jobs_example() {
    need_modules clients/js
    examples/jobs/run --help > /dev/null
}

need_retail_example() {
    need_pip
    need_modules clients/js
    PIP_CONSTRAINT=$PWD/clients/python/tests/requirements.txt examples/retail/run --help > /dev/null
}

# Installs the Python and JavaScript libraries of tests/redis-apps in `$tools`.
need_redis_libraries() {
    need_venv redis-apps "$(< tests/redis-apps/requirements.txt)"
    need_modules_in "$tools" tests/redis-apps
    export NODE_PATH=$tools/node_modules
}

need_queue_libraries() {
    local packages=(php-cli php-illuminate-{events,queue,redis} php-redis ruby-sidekiq) states
    states=$(dpkg-query --show --showformat '${db:Status-Status}\n' "${packages[@]}" 2>&1 | sort -u) || true
    [ "$states" = installed ] || install_packages "${packages[@]}"
    need_redis_libraries
}
