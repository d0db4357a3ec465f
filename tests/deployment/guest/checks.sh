# shellcheck shell=bash
# What all tests in the guest share.
set -Eeuo pipefail
shopt -s inherit_errexit
trap 'echo "failed in ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

[ "$PWD" = /mnt/clone ] || fail 'this test changes its machine; run it with .ci/guest'

# blocks PAGE LANGUAGE [OPTION...]
blocks() {
    python3 /mnt/clone/tests/manual/page.py "$@"
}

# expect WHAT ACTUAL EXPECTED
expect() {
    [ "$2" = "$3" ] || fail "$1: expected '$3', got '$2'"
}

# eventually COMMAND...: the deadline is in the guest's time.
eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" > /run/last-attempt 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "timed out: $*: $(cat /run/last-attempt)"
        sleep 1
    done
}

# run_steps FUNCTION...
run_steps() {
    local step
    for step in "$@"; do
        printf '\n### %s, after %d s in the guest\n' "$step" "$SECONDS"
        "$step"
    done
}
