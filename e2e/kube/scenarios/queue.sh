# shellcheck shell=bash disable=SC2154 # what is not set here is set in e2e/kube/run or lib.sh
# Queues by manifest: created, changed and deleted as their objects say.

scenario_queue() {
    local start
    start=$(now)
    apply_queue orders '"deletionPolicy":"Delete"'
    await 60 'orders is available' queue_unlike orders 'True AsWanted'
    figure queue_create "$(since "$start")" s
    check 'queue: lockstepctl may not change it' cli_refuses "SyncQueue $namespace/orders" queue update orders --max-deliveries 2
    check 'queue: nor delete it' cli_refuses "SyncQueue $namespace/orders" queue rm orders
    k delete syncqueue orders --timeout 60s >/dev/null
    check 'queue: with Delete it goes' lacks_queue orders
    apply_queue kept '"deletionPolicy":"Retain"'
    await 60 'kept is available' queue_unlike kept 'True AsWanted'
    k delete syncqueue kept --timeout 60s >/dev/null
    check 'queue: with Retain it stays' quietly cli demo queue describe kept
    apply_queue kept '"deletionPolicy":"Delete","deadLetter":{"maxDeliveries":3}'
    check 'queue: a new object takes it up' await 60 'kept is available' queue_unlike kept 'True AsWanted'
    k delete syncqueue kept --timeout 60s >/dev/null
    check 'queue: and deletes it' lacks_queue kept
}

# apply_queue NAME JSON-OF-FIELDS: of the cluster demo.
apply_queue() {
    printf '{"apiVersion":"lockstep.dev/v1alpha1","kind":"SyncQueue","metadata":{"name":"%s"},"spec":{"clusterRef":{"name":"demo"},%s}}' "$1" "$2" |
        k apply -f - >/dev/null
}
# queue_unlike NAME 'STATUS REASON'
queue_unlike() {
    k get syncqueue "$1" --output json | jq --raw-output --arg wanted "$2" '.metadata.generation as $now
        | [.status.conditions[]? | select(.observedGeneration == $now) | "\(.status) \(.reason)"] | first // "unknown" | select(. != $wanted)'
}
lacks_queue() { cli_refuses 'there is no queue' queue describe "$1"; }

scenario_schedule() {
    local fields='"clusterRef":{"name":"demo"},"schedule":"* * * * * *","queueName":"ticks"'
    apply_queue ticks '"deletionPolicy":"Delete"'
    apply SyncSchedule tick "{$fields,\"message\":{\"data\":\"first\"}}"
    becomes syncschedule/tick AsWanted
    check 'schedule: it publishes' grep first <(cli demo queue consume ticks --count 1 --wait 20s)
    check 'schedule: lockstepctl may not delete it' cli_refuses "SyncSchedule $namespace/tick" schedule rm tick
    apply SyncSchedule tick "{$fields,\"message\":{\"data\":\"second\"}}"
    becomes syncschedule/tick AsWanted
    check 'schedule: a change reaches the cluster' grep second <(cli demo schedule describe tick)
    k delete syncschedule tick --timeout 60s >/dev/null
    check 'schedule: it goes with its object' cli_refuses 'there is no schedule' schedule describe tick
    k delete syncqueue ticks --timeout 60s >/dev/null
}
