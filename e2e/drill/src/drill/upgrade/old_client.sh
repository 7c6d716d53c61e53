# shellcheck shell=bash disable=SC2154 # what is not set here is set in old_clients.rs
# Uses `$ctl`, the last release's lockstepctl, as old_clients.rs describes. No process of it is started again.
set -eux -o pipefail
# After SIGTERM, a client would go on trying to reach a cluster that is gone.
trap 'touch end; jobs -p | xargs -r kill -9 2>/dev/null || true' EXIT
exec 3>&1 >&2

await() {
    local deadline=$((SECONDS + 60))
    until "$@"; do
        ((SECONDS < deadline))
        sleep 0.1
    done
}
has_waiter() { "$ctl" lock show old-shell -o json | jq -e '.waiter_count == 1'; }
# A message whose acknowledgement was lost comes twice.
has_all() { awk '!seen[$0]++' received | cmp --quiet - sent; }
count() {
    local n=0
    set +x
    until [[ -e end ]]; do
        echo $((++n))
        sleep 0.05
    done
}

"${ctl:?}" queue create old-shell --partitions 1 --visibility 5s
"$ctl" cache ns create old-shell
"$ctl" cache put old-shell key before
"$ctl" watch old-shell -o json >changes &
watch=$!
"$ctl" lock run old-shell --ttl 1m -- sh -c 'printenv LOCKSTEP_TOKEN >first; until [ -e end ]; do sleep 0.1; done' &
holder=$!
await test -s first
"$ctl" lock run old-shell --ttl 1m -- printenv LOCKSTEP_TOKEN >second &
waiter=$!
await has_waiter
"$ctl" queue publish old-shell --key one < <(count | tee sent) &
producer=$!
"$ctl" queue consume old-shell >received &
consumer=$!
await test -s received

echo working >&3
cat

kill -0 $watch $holder $waiter $producer $consumer
test ! -s second
"$ctl" lock validate old-shell "$(<first)"
touch end
for job in $holder $waiter $producer; do
    await test ! -e "/proc/$job"
    wait "$job"
done
(($(<second) > $(<first)))
await grep "\"token\":$(<second)\b" changes
await has_all
test "$("$ctl" cache get old-shell key)" = before
"$ctl" cache put old-shell key after
"$ctl" status
