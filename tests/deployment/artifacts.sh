#!/usr/bin/env bash
# Uses the output of deploy/release.sh as a user would, in a directory outside the checkout.
#
#   tests/deployment/artifacts.sh ARTIFACTS [URL]
#
# URL is the address that the packages must name. Needs cargo, dpkg-deb, helm, npm, and Python with venv.
set -euo pipefail

artifacts=$(realpath -e "${1:?usage: tests/deployment/artifacts.sh ARTIFACTS [URL]}")
repository=${2-}
work=$(mktemp -d)
dev=

stop_dev() {
    [ -n "$dev" ] || return 0
    kill "$dev"
    wait "$dev"
    dev=
}
trap 'stop_dev || true; rm -rf "$work"' EXIT

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# expect WHAT ACTUAL EXPECTED
expect() {
    [ "$2" = "$3" ] || fail "$1 is '$2' instead of '$3'"
    echo "$1: $2"
}

check_checksums() (
    cd downloads
    sha256sum --check --strict SHA256SUMS
    expect 'files without a checksum' "$(find . -type f -printf '%P\n' | grep -vxFf <(cut -c 67- SHA256SUMS))" SHA256SUMS
)

install_packages() {
    mkdir archive crates
    tar --extract --strip-components 1 --directory archive --file downloads/polyarch-*-"$(uname -m)"-linux.tar.gz
    read -r _ version _ < <(archive/polyarch --version)
    python3 -m venv python
    python/bin/pip install --quiet --disable-pip-version-check --no-compile "downloads/polyarch-$version-py3-none-any.whl"
    echo '{"private": true, "type": "module"}' > package.json
    npm install --no-audit --no-fund "./downloads/polyarch-$version.tgz"
    dpkg-deb --extract downloads/*.deb debian
    find downloads -name '*.crate' -exec tar --extract --directory crates --file {} ';'
}

check_metadata() {
    local chart=downloads/polyarch-chart-$version.tgz wheel=(python/lib/*/site-packages/polyarch-*.dist-info) crate
    expect "the Debian package's version" "$(dpkg-deb --field downloads/*.deb Version)" "$version-1"
    expect "the Debian package's binary" "$(debian/usr/bin/polyarch --version)" "$(archive/polyarch --version)"
    expect "the Debian package's address" "$(dpkg-deb --field downloads/*.deb Homepage)" "$repository"
    expect "the chart's address" "$(helm show chart "$chart" | sed -n 's/^home: //p')" "$repository"
    expect "the wheel's address" "$(sed -n 's/^Project-URL: Repository, //p' "${wheel[0]}/METADATA")" "$repository"
    expect "the npm package's address" "$(node -p 'require("./node_modules/polyarch/package.json").repository?.url ?? ""')" \
        "${repository:+git+$repository.git}"
    for crate in crates/*; do
        expect "the address of $crate" "$(sed -n 's/^repository = "\(.*\)"$/\1/p' "$crate/Cargo.toml")" "$repository"
        cmp archive/LICENSE "$crate/LICENSE"
    done
    cmp archive/LICENSE "${wheel[0]}/licenses/LICENSE"
    cmp archive/LICENSE node_modules/polyarch/LICENSE
    # A mirror that the build used must not reach users.
    if grep '^source = ' crates/*/Cargo.lock | grep -vF '"registry+https://github.com/rust-lang/'; then
        fail 'a lock file names another registry'
    fi
}

check_chart() {
    local image=polyarch settings=(--set image.repository=polyarch)
    if [[ $repository == https://github.com/* ]]; then
        image=ghcr.io/${repository#https://github.com/}
        settings=()
    fi
    helm template polyarch "downloads/polyarch-chart-$version.tgz" --kube-version 1.34.0 "${settings[@]}" > rendered.yaml
    expect "the chart's image" "$(sed -n 's/^ *image: //p' rendered.yaml | tr -d '"' | sort -u)" "${image,,}:$version"
}

start_dev() {
    mkfifo ready
    archive/polyarch dev --base-port 0 --json > ready &
    dev=$!
    read -r -t 120 cluster < ready || fail 'the cluster did not start'
}

# node_1 KEY
node_1() {
    node -p "JSON.parse(process.argv[1]).nodes[0].$1" "$cluster"
}

# Each client writes one field of a document at node 1, and reads the document.
check_clients() {
    local node document
    node=$(node_1 http_url)
    document=$(
        python/bin/python -I - "$node" << 'END'
import sys

import polyarch

jobs = polyarch.connect([sys.argv[1]], timeout=120).documents("doc")
with jobs.edit("job/1") as job:
    job["item"] = "bike"
print(jobs.get("job/1").value)
END
    )
    expect 'the document in Python' "$document" "{'item': 'bike'}"
    document=$(
        NODE=$node node --input-type module << 'END'
import { connect } from 'polyarch';

const jobs = connect([process.env.NODE], { timeoutMs: 120000 }).documents('doc');
await jobs.edit('job/1', (job) => {
  job.stage = 'repaired';
});
console.log(JSON.stringify((await jobs.get('job/1')).value));
END
    )
    expect 'the document in JavaScript' "$document" '{"item":"bike","stage":"repaired"}'
    expect 'the document on the command line' "$(archive/polyarch get doc job/1 --node "$(node_1 address)")" "$document"
}

# The unpacked crates replace those of the registry, where this version is not published yet.
check_crates() {
    local crate
    echo '[patch.crates-io]' > patches.toml
    for crate in crates/polyarch-*-"$version"; do
        echo "$(basename "$crate" "-$version") = { path = '$work/$crate' }" >> patches.toml
    done
    cargo check --config patches.toml --manifest-path "crates/polyarch-$version/Cargo.toml" --target-dir build
}

cp -r "$artifacts" "$work/downloads"
cd "$work"
unset "${!POLYARCH_@}" NODE_PATH PYTHONPATH
check_checksums
install_packages
check_metadata
check_chart
start_dev
check_clients
stop_dev
check_crates
echo 'The artifacts work.'
