#!/usr/bin/env bash
# Runs the commands of docs/deployment/debian.md as typed, on four machines. Needs root.
#
#   tests/deployment/run.sh PACKAGE.deb PROMETHEUS_BIN_DIR
#
# Each machine has its own network namespace, and overlays of /etc, /usr and /var, so the host is not changed. All
# processes end with this script's PID namespace. The programs in bin/ replace sudo, scp and systemctl.
set -euo pipefail

if [ $$ -ne 1 ]; then
    exec unshare --net --mount --pid --fork --kill-child --mount-proc "$BASH" "$0" "$@"
fi

here=$(dirname "$(realpath "$0")")
package=$(realpath "$1")
page=$here/../../docs/deployment/debian.md
workstation=10
nodes=(1 2 3)

mount -t tmpfs tmpfs /run
cp -r "$here/bin" /run/bin
ln -s "$(realpath "$2")"/prom{etheus,tool} /run/bin/
export PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin
# A node rejects the variables of the tests as unknown settings.
unset "${!POLYARCH_@}" RUST_LOG http_proxy HTTP_PROXY all_proxy ALL_PROXY
trap '[ $? -eq 0 ] || tail -n 20 /run/machine-*/*.log' EXIT

# make_machine ID: the machine 10.0.0.ID.
make_machine() {
    local root=/run/machine-$1 directory
    mkdir -p "$root/home"
    cp "$package" "$root/home/"
    ip netns add "$1"
    ip link add "veth-$1" type veth peer name eth0 netns "$1"
    ip link set "veth-$1" master lan up
    ip -n "$1" address add "10.0.0.$1/24" dev eth0
    ip -n "$1" link set eth0 up
    ip -n "$1" link set lo up
    # A sleeping process keeps the machine's mount namespace.
    nsenter "--net=/run/netns/$1" unshare --mount sh -c "echo \$\$ > $root/pid; exec sleep infinity" &
    eventually test -s "$root/pid"
    for directory in etc usr var; do
        mkdir -p "$root/upper/$directory" "$root/scratch/$directory"
        on "$1" "mount -t overlay overlay -o lowerdir=/$directory,upperdir=$root/upper/$directory,workdir=$root/scratch/$directory /$directory"
    done
    # Container images exclude man pages, and other packages' triggers only take time.
    on "$1" 'rm -f /etc/dpkg/dpkg.cfg.d/*; echo no-triggers > /etc/dpkg/dpkg.cfg.d/test; mkdir -p /etc/prometheus'
}

# on ID SCRIPT: runs a script in a machine's home directory. Exported variables persist, as in one terminal.
on() {
    local root=/run/machine-$1
    ID=$1 MACHINE=$root nsenter --target "$(cat "$root/pid")" --net --mount bash -euo pipefail -c "
        cd $root/home
        [ ! -f $root/exports ] || . $root/exports
        $2
        export -p > $root/exports" < /dev/null
}

eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" > /run/last-attempt 2>&1; do
        [ $SECONDS -lt $deadline ] || { cat /run/last-attempt; echo "timed out: $*"; exit 1; }
        sleep 0.1
    done
}

# The page's blocks that begin with `# On ...`, in order.
run_page() {
    local block machines id
    awk '/^```/ { file = "" } /^# On / { file = sprintf("/run/block-%02d", ++count) } file { print > file }' "$page"
    for block in /run/block-*; do
        case $(head -n 1 "$block") in
            '# On every machine') machines=("${nodes[@]}" "$workstation") ;;
            '# On each node') machines=("${nodes[@]}") ;;
            '# On the workstation') machines=("$workstation") ;;
            *) echo "unknown machine in: $(cat "$block")"; exit 1 ;;
        esac
        cat "$block"
        for id in "${machines[@]}"; do
            on "$id" "$(cat "$block")"
        done
    done
}

# query EXPRESSION: evaluates PromQL on the workstation's Prometheus.
query() {
    on "$workstation" "promtool query instant http://127.0.0.1:9090 $(printf %q "$1")"
}

has_result() {
    query "$1" | grep '=>'
}

check_package() {
    on 1 'systemd-analyze verify polyarch.service 2>&1 | tee verified; ! grep polyarch verified || exit 1
        ls /usr/share/man/man1/polyarch{,-serve,-config-check}.1.gz /usr/share/bash-completion/completions/polyarch \
            /usr/share/zsh/vendor-completions/_polyarch /usr/share/fish/vendor_completions.d/polyarch.fish'
}

check_monitoring() {
    local expression
    eventually has_result 'sum(polyarch_member_linked) == 6'
    eventually on "$workstation" 'polyarch alarms'
    on "$workstation" "promtool test rules $here/alerts.yml"
    sed -n 's/^ *"expr": "\(.*\)",$/\1/p' "$here/../../deploy/monitoring/polyarch-dashboard.json" |
        sed 's/\\"/"/g; s/[$]instance/.+/g; s/[$]placement//g; s/[$]__rate_interval/1m/g' > /run/expressions
    [ -s /run/expressions ]
    while read -r expression; do
        query "$expression" > /dev/null
    done < /run/expressions
}

# has_backend ID BACKEND
has_backend() {
    on "$workstation" "polyarch status --node 10.0.0.$1:7400" | grep "state store .* in $2,"
}

# The unit alone selects fjall for a new directory, and a directory with sled stays as it is.
check_backends() {
    eventually has_backend 2 fjall
    on 2 'systemctl stop polyarch
        sudo -u polyarch polyarch storage convert --config /etc/polyarch/node.toml --to sled
        systemctl start polyarch'
    eventually has_backend 2 sled
    eventually on "$workstation" 'polyarch get notes order-1 --node 10.0.0.2:7400 | grep paid'
    on 1 'sed -i /^state_backend/d /etc/polyarch/node.toml'
    check_replaced_disk
    eventually has_backend 1 fjall
}

check_replaced_disk() {
    on 1 'systemctl stop polyarch; rm -r /var/lib/polyarch/*; systemctl start polyarch'
    eventually on "$workstation" 'polyarch get notes order-1 --node 10.0.0.1:7400 | grep paid'
}

check_invalid_configuration() {
    # shellcheck disable=SC2016
    on 2 'POLYARCH_PEER=x polyarch start --config /etc/polyarch/node.toml 2> failure || status=$?
        grep POLYARCH_PEERS failure
        grep -x "RestartPreventExitStatus=$status" /usr/lib/systemd/system/polyarch.service'
}

check_purge() {
    on 3 'systemctl stop polyarch; dpkg --purge polyarch; test ! -e /usr/bin/polyarch; ls /var/lib/polyarch/identity.toml'
}

ip link add lan type bridge
ip link set lan up
for id in "${nodes[@]}" "$workstation"; do
    make_machine "$id"
done
run_page
check_package
check_monitoring
check_backends
check_invalid_configuration
check_purge
echo 'The deployment page works.'
