# shellcheck shell=bash
# Installs the queue libraries and their interpreters. Missing Debian packages need root.

missing=()
for package in php-cli php-illuminate-events php-illuminate-queue php-illuminate-redis php-redis rubocop ruby-sidekiq; do
    [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>&1)" = installed ] || missing+=("$package")
done
python3 -c 'import ensurepip' 2> /dev/null || missing+=(python3-venv)
command -v node > /dev/null || missing+=(nodejs)
command -v npm > /dev/null || missing+=(npm)
if [ ${#missing[@]} -gt 0 ]; then
    if [ "$(id -u)" -ne 0 ] || ! command -v apt-get > /dev/null; then
        printf 'error: install these Debian packages first: %s\n' "${missing[*]}" >&2
        exit 1
    fi
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
fi
# shellcheck source=.ci/redis-tools.sh
. .ci/redis-tools.sh
export NODE_PATH=$tools/node_modules PYTHONDONTWRITEBYTECODE=1
