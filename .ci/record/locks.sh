# What .ci/record-data stores of locks, accounts and quotas, and asks about them.

has_users() { lockstepctl lock show "$1" -o json | jq -e ".holder_count + .waiter_count == $2"; }

# hold NAME USERS ARGUMENTS...: leaves a session behind that holds NAME or waits for it, as its user number USERS.
hold() {
    lockstepctl "${@:3}" --ttl 1h -- sleep 600 >/dev/null 2>&1 &
    local client=$!
    await has_users "$1" "$2"
    # Stopped, so that nothing is given back before the nodes are gone.
    kill -STOP "$client"
    clients+=("$client")
}

is_free() { lockstepctl lock ls "$1" -o json | jq -e '.locks == []'; }

fill_locks() {
    hold "$1/held" 1 lock run "$1/held"
    hold "$1/held" 2 lock run "$1/held"
    hold "$1/read" 1 lock run "$1/read" --shared
    hold "$1/read" 2 lock run "$1/read" --shared
    hold "$1/licences" 1 semaphore run "$1/licences" --size 5 --permits 2
    hold "$1/leader" 1 elect run "$1/leader" --value "10.0.0.7:80"

    hold "$1/limited" 1 lock run "$1/limited" --max-hold 366d
    hold "$1/overdue" 1 lock run "$1/overdue" --max-hold 3s
    await is_free "$1/overdue"

    lockstepctl semaphore resize "$1/grown" --size 8
    hold "$1/shrunk" 1 semaphore run "$1/shrunk" --size 5 --permits 3
    lockstepctl semaphore resize "$1/shrunk" --size 2
    hold "$1/shrunk" 2 semaphore run "$1/shrunk" --size 5
    lockstepctl semaphore resize "$1/forgotten" --size 3
    lockstepctl lock forget "$1/forgotten"

    lockstepctl job run "$1/daily" --every 1d --offset 3h --once -- true
    lockstepctl job run "$1/failed" --every 1h --once -- false 2>/dev/null || true
    hold "$1/running" 1 job run "$1/running" --every 1d --max-hold 366d
}

# Prints the token of the user NAME.
fill_accounts() {
    lockstepctl role add "$1" --allow "lock use $1/*" >/dev/null
    lockstepctl user add "$1" --role "$1" >/dev/null
    lockstepctl token new "$1"
    {
        lockstepctl user add "$1.app" --role "$1" --allow "queue use $1*" --allow 'cache use redis-0' \
            --allow "cache read $1" --allow 'lock use "till # 1"'
        lockstepctl token new "$1.app" --ttl 30d
        lockstepctl user add "$1-gone" --allow 'lock read *'
        lockstepctl user rm "$1-gone"
    } >/dev/null
}

fill_quotas() {
    lockstepctl quota set "$1" --memory 1Mi
    lockstepctl quota set "$1" --memory 64Mi
    lockstepctl quota set "$1-gone" --memory 1Mi
    lockstepctl quota rm "$1-gone"
}

describe_locks() {
    ask lock show "$1/held"
    ask lock show "$1/limited"
    ask elect show "$1/leader"
    ask lock records "$1/"
}
