# shellcheck shell=sh
# Writes the archive of the root and of this region's placements to /tmp/backup.tar, and its name to /tmp/backup.name.
# A name is the time of the full backup and the number of the increment, as in 20300107T031700Z-0002.
set -eu
umask 077

# Whether a line of `placement list --json` has a holder in this release. A holder that is down still counts.
is_local() {
    case $1 in *'"state":"closed"'*) return 0 ;; esac
    for id in $(printf '%s\n' "$1" | grep -o '"server_id":[0-9]*' | cut -d : -f 2); do
        if [ "$id" -ge "$FIRST_SERVER_ID" ] && [ "$id" -le "$LAST_SERVER_ID" ]; then
            return 0
        fi
    done
    return 1
}

# back_up NAME OPTION...
back_up() {
    echo "$1" > /tmp/backup.name
    shift
    rm -f /tmp/backup.position
    set -- "$@" --write-position /tmp/backup.position
    polyarch backup - "$@" > /tmp/backup.tar
}

set --
if [ "$ALLOW_PARTIAL" = true ]; then
    set -- --allow-partial
fi
polyarch placement list --json > /tmp/placements
while read -r line; do
    if ! is_local "$line"; then
        name=$(printf '%s\n' "$line" | sed 's/^{"name":"\([^"]*\)".*/\1/')
        echo "placement $name has no holder in this release, and is left out" >&2
        set -- "$@" --except-placement "$name"
    fi
done < /tmp/placements

# Positions of another Helm revision are ignored, because the cluster may have been restored since.
earlier=
for file in "/position/$REVISION".*; do
    [ ! -e "$file" ] || earlier=$file
done
if [ -n "$earlier" ]; then
    name=${earlier#*.}
    # The leading 1 keeps the zeros, and keeps the number from being read as octal.
    next=$((1${name#*-} + 1))
    if [ $((next - 10000)) -le "$INCREMENTS" ]; then
        if back_up "${name%-*}-${next#1}" "$@" --since "$earlier"; then
            exit 0
        fi
        echo 'the increment failed, so this backup is a full one' >&2
    fi
fi
back_up "$(date -u +%Y%m%dT%H%M%SZ)-0000" "$@"
