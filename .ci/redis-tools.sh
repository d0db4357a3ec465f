# shellcheck shell=bash
# Installs the pinned Python and JavaScript libraries of tests/redis-apps in `$tools`, unless an earlier run has.

sources=$PWD/tests/redis-apps
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/redis-apps")
pins=$(cat "$sources"/{requirements.txt,package-lock.json} | sha256sum)
if ! cmp -s - "$tools/pins" <<< "$pins"; then
    python3 -m venv --clear "$tools"
    "$tools/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$sources/requirements.txt"
    cp "$sources"/package{,-lock}.json "$tools"
    (cd "$tools" && npm ci --ignore-scripts --no-audit --no-fund)
    echo "$pins" > "$tools/pins"
fi
