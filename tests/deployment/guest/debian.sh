# shellcheck shell=bash disable=SC2016
# Runs the commands of docs/deployment/debian.md as typed. Each of the four machines is a systemd-nspawn container that
# boots an overlay of the guest's disk.
. tests/deployment/guest/checks.sh

page=docs/deployment/debian.md
unit_page=deploy/debian/README.md
workstation=10
nodes=(1 2 3)
machines=("${nodes[@]}" "$workstation")

# on ID SCRIPT: runs a script as a machine's user. Exported variables persist, as in one terminal.
on() {
    ID=$1 HOME=/home/ada timeout 600 nsenter --all --target "$(< "/mnt/machine-$1/pid")" \
        setpriv --reuid ada --regid ada --init-groups bash -euo pipefail -c "
            cd
            [ ! -f exports ] || . ./exports
            $2
            export -p > exports" < /dev/null
}

print_logs() {
    local id
    for id in "${nodes[@]}"; do
        on "$id" 'sudo journalctl --unit polyarch --lines 20'
    done
}

create_user() {
    useradd --create-home ada
    echo 'ada ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/ada
    sudo -u ada sh -ec 'cd
        ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519
        cp .ssh/id_ed25519.pub .ssh/authorized_keys
        echo "10.0.0.* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > .ssh/known_hosts
        cp /mnt/*.deb .'
}

boot_machines() {
    local id directory
    ip link add lan up type bridge
    for id in "${machines[@]}"; do
        directory=/mnt/machine-$id
        mkdir -p "$directory"/{upper,scratch,files}
        mount -t overlay -o "lowerdir=/,upperdir=$directory/upper,workdir=$directory/scratch" overlay "$directory/files"
        systemd-id128 new > "$directory/files/etc/machine-id"
        systemd-run --unit "machine-$id" --service-type notify --property Delegate=yes \
            systemd-nspawn --boot --notify-ready=yes --keep-unit --register=no --machine "machine-$id" \
            --directory "$directory/files" --network-bridge lan --bind-ro /mnt/clone \
            systemd.unit=basic.target systemd.ssh_auto=no systemd.condition_needs_update=no
        pgrep --parent "$(systemctl show --value --property MainPID "machine-$id")" --exact systemd > "$directory/pid"
        on "$id" 'sudo sh -ec "ip address add 10.0.0.$ID/24 dev host0
            ip link set host0 up
            systemctl start ssh systemd-user-sessions"'
    done
}

# The first block builds the package. Each other block begins with `# On ...`.
follow_page() {
    local block ids id
    blocks "$page" sh --skip 1 | csplit --quiet --elide-empty-files --prefix /run/block- - '/^# On /' '{*}'
    for block in /run/block-*; do
        case $(head -n 1 "$block") in
            '# On every machine') ids=("${machines[@]}") ;;
            '# On each node') ids=("${nodes[@]}") ;;
            '# On the workstation') ids=("$workstation") ;;
            *) fail "unknown machine in: $(cat "$block")" ;;
        esac
        cat "$block"
        for id in "${ids[@]}"; do
            on "$id" "$(cat "$block")"
        done
    done
}

check_package() {
    local glibc
    on 1 'systemd-analyze verify --man=no polyarch.service 2>&1 | tee verified; ! grep polyarch verified || exit 1
        ls /usr/share/man/man1/polyarch{,-start,-config-check}.1.gz /usr/share/bash-completion/completions/polyarch \
            /usr/share/zsh/vendor-completions/_polyarch /usr/share/fish/vendor_completions.d/polyarch.fish'
    # Backtraces need the mangled names of functions.
    on 1 'grep -qF 12polyarch_cli /usr/bin/polyarch' || fail 'the binary has no symbols'
    glibc=$(dpkg-deb --field /mnt/*.deb Depends | grep -oP 'libc6 \(>= \K[0-9.]+')
    grep -F "glibc $glibc or newer" "$page"
}

# query EXPRESSION: evaluates PromQL on the workstation's Prometheus.
query() {
    on "$workstation" "curl -sS --fail-with-body --data-urlencode query=${1@Q} http://127.0.0.1:9090/api/v1/query"
}

has_result() {
    query "$1" | jq -e '.data.result[0]'
}

check_monitoring() {
    local expression
    eventually has_result 'sum(polyarch_member_linked) == 6'
    eventually on "$workstation" 'polyarch alarms'
    on "$workstation" "promtool test rules $PWD/tests/deployment/alerts.yml"
    jq -r '.. | .expr? // empty' deploy/monitoring/polyarch-dashboard.json |
        sed 's/[$]instance/.+/g; s/[$]placement//g; s/[$]__rate_interval/1m/g' > /run/expressions
    [ -s /run/expressions ]
    while read -r expression; do
        query "$expression" > /run/result || fail "$expression: $(cat /run/result)"
    done < /run/expressions
    on "$workstation" 'sudo systemctl stop prometheus'
}

# serves ID BACKEND: the node has the page's data in this state store.
serves() {
    on "$workstation" "polyarch status --node 10.0.0.$1:7400 | grep 'state store .* in $2,'
        polyarch get notes order-1 --node 10.0.0.$1:7400 | grep paid"
}

# unit ID PROPERTY
unit() {
    on "$1" "sudo systemctl show --value --property $2 polyarch"
}

# has_logged ID PRIORITY PATTERN
has_logged() {
    on "$1" "sudo journalctl --identifier polyarch --output cat --priority $2..$2" | grep "$3"
}

# edit_unit ID NUMBER: adds this `ini` block of $unit_page to the unit, and restarts the node.
edit_unit() {
    local block
    block=$(blocks "$unit_page" ini --number "$2")
    on "$1" "sudo systemctl edit --stdin polyarch <<< ${block@Q}; sudo systemctl restart polyarch"
}

check_restart_after_a_crash() {
    on 3 'sudo systemctl kill --signal KILL polyarch'
    eventually serves 3 fjall
    expect 'the restarts' "$(unit 3 NRestarts)" 1
    on 3 "grep -Px 'CapEff:\t0+' /proc/$(unit 3 MainPID)/status"
}

check_port_443() {
    on 3 'sudo sed -i s/:7480/:443/ /etc/polyarch/node.toml'
    edit_unit 3 2
    eventually on "$workstation" 'curl -fsS --cacert orders/ca.pem https://10.0.0.3/'
}

check_that_sled_stays() {
    on 2 'sudo systemctl stop polyarch
        sudo -u polyarch polyarch storage convert --config /etc/polyarch/node.toml --to sled
        sudo systemctl start polyarch'
    eventually serves 2 sled
}

check_that_the_unit_selects_fjall_for_a_new_disk() {
    on 1 'sudo sed -i /^state_backend/d /etc/polyarch/node.toml
        sudo systemctl stop polyarch
        sudo find /var/lib/polyarch -mindepth 1 -delete
        sudo systemctl start polyarch'
    eventually serves 1 fjall
}

check_another_data_directory() {
    on 2 'sudo systemctl stop polyarch
        sudo mv /var/lib/polyarch /srv/
        sudo sed -i s,/var/lib/,/srv/, /etc/polyarch/node.toml
        ! sudo systemctl start polyarch || exit 1'
    eventually has_logged 2 err '^hint: .*ReadWritePaths='
    edit_unit 2 1
    eventually serves 2 sled
}

check_invalid_configuration() {
    on 2 'sudo sed -i "s/^peers = .*/peers = 1/" /etc/polyarch/node.toml
        ! sudo systemctl reload polyarch || exit 1
        sudo systemctl is-active polyarch
        ! sudo systemctl restart polyarch || exit 1'
    eventually has_logged 2 err '^error: .*node.toml'
    expect 'the state, without a pending restart' "$(unit 2 SubState)" failed
}

check_priorities() {
    eventually has_logged 2 warning '^[^< ]* *WARN '
    eventually has_logged 2 info '^[^< ]* *INFO '
    ! has_logged 2 info ' WARN \| ERROR ' || fail 'these lines have the priority info'
}

check_purge() {
    on 3 'sudo dpkg --purge polyarch
        test ! -e /usr/bin/polyarch
        sudo ls /var/lib/polyarch/identity.toml /etc/polyarch/node.toml'
    expect 'the state after a purge' "$(unit 3 ActiveState)" inactive
}

# A new cluster on the same machines, from the files of docs/deployment/first-cluster.md.
check_invitations() {
    local id
    on "$workstation" 'polyarch cluster new kv 10.0.0.1 10.0.0.2 10.0.0.3 --topology ring'
    for id in "${nodes[@]}"; do
        on "$id" 'sudo dpkg --purge polyarch
            sudo rm -rf /etc/polyarch /var/lib/polyarch /etc/systemd/system/polyarch.service.d
            sudo dpkg -i polyarch_*.deb'
        on "$workstation" "scp kv/node-$id.invitation 10.0.0.$id:"
    done
    for id in 3 1 2; do
        on "$id" 'sudo install -m 640 -g polyarch node-$ID.invitation /etc/polyarch/
            sudo systemctl enable --now polyarch'
    done
    on "$workstation" 'export POLYARCH_PROFILE=$PWD/kv/client.toml'
    eventually on "$workstation" 'polyarch keyspace create notes --kind lww --if-not-exists'
    eventually on "$workstation" 'polyarch put notes order-1 paid --write-concern all'
    on 2 'sudo rm /etc/polyarch/node-2.invitation
        sudo systemctl reload polyarch
        sudo systemctl restart polyarch'
    eventually serves 2 fjall
}

trap '[ $? -eq 0 ] || print_logs' EXIT
run_steps create_user boot_machines follow_page check_package check_monitoring check_restart_after_a_crash \
    check_port_443 check_that_sled_stays check_that_the_unit_selects_fjall_for_a_new_disk check_another_data_directory \
    check_invalid_configuration check_priorities check_purge check_invitations
