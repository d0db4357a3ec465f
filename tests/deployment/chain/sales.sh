# shellcheck shell=bash
# The nodes of a chain, its tills, and the count of their acknowledged sales. It needs machines.sh.

sales=${POLYARCH_SALES:-20}
sold=0

start_hub() {
    run_on "hub-$1" "ID=$1; $(block 'Set up' 2)"
}

# start_shop SHOP [SCRIPT]
start_shop() {
    cp "$1.invitation" "$work/$1"
    run_on "$1" "${2:-true}; $(block 'Add a shop' 2 "$1")"
}

# till SHOP PATH [OPTION...]: a request with the token for that keyspace, or for that in TOKEN. TILL selects another file.
till() (
    local url token root_token file=$PWD/${TILL:-$1}.till
    # shellcheck source=/dev/null
    . "$file"
    if [[ ${TOKEN:-$2} == catalogue* ]]; then token=$root_token; fi
    on "$1" curl --silent --show-error --fail-with-body --fail-early --noproxy '*' --max-time 60 --cacert "$file" \
        --oauth2-bearer "$token" "$url/v1/keyspaces/$2" "${@:3}"
)

sell() {
    local shop
    for shop in "$@"; do
        eventually till "$shop" orders/keys
        till "$shop" "orders/keys/[$((sold + 1))-$((sold + sales))]" --request PUT \
            --json "{\"total\": \"1.01\", \"note\": \"sold-in-${NOTE:-$shop}\"}" > "$work/till.log"
        sold=$((sold + sales))
    done
}

# site_has SHOP JQ_CONDITION
site_has() {
    polyarch site list --json | jq --slurp --exit-status ".[] | select(.name == \"$1\") | $2"
}

is_converged() {
    polyarch status --all | tail -n 1 | tee "$work/status.log" | grep '^all [0-9]* members have converged'
}

has_takings() {
    polyarch report orders --sum /total --placement 'shop-*' --json "$@" | tee "$work/takings.log" |
        jq --exit-status ".count == $sold and .sum[0] == $((sold * 101))e-2"
}
