# Uses the locks, queues and streams that .ci/record-data has stored under `name`, once their sessions are closed.
# `version` is the record's cluster version.
set -x
consume() { lockstepctl queue consume "$1" --count "$2" --wait 20s | xargs; }
refused() { ! "${@:2}" 2>refusal && grep "$1" refusal; }
job_record() { lockstepctl lock records "$1" -o json | jq -e '.records[0].completed_ms'; }

lockstepctl lock run "${name:?}/read" --shared --timeout 20s -- true
lockstepctl semaphore run "$name/licences" --size 5 --permits 5 --timeout 20s -- true
lockstepctl elect run "$name/leader" --value 10.0.0.8:80 --timeout 20s -- lockstepctl elect show "$name/leader" | grep 10.0.0.8

lockstepctl queue redrive "$name-failed"
test "$(consume "$name" 1)" = poison
echo next | lockstepctl queue publish "$name-paused"
lockstepctl queue resume "$name-paused"
[[ $(consume "$name-paused" 2) =~ ^(urgent next|next urgent)$ ]]
((${version:?} >= 4)) || exit 0

# The stored sizes override the one that a client names.
lockstepctl semaphore run "$name/grown" --size 1 --try -- lockstepctl semaphore run "$name/grown" --size 1 --try -- true
refused 'resized to 2 permits' lockstepctl semaphore run "$name/shrunk" --size 5 --permits 3 --try -- true
# Whatever today's date is, the completed period does not run again.
completed=$(job_record "$name/daily")
# shellcheck disable=SC2016 # the inner shell expands it
lockstepctl job run "$name/daily" --every 1d --offset 3h --catch-up 0 --once -- sh -c 'test $LOCKSTEP_PERIOD_MS -gt $0' "$completed"
lockstepctl job run "$name/running" --every 1d --catch-up 0 --once -- true
job_record "$name/running"

test "$(consume "$name-full" 1)" = 1
echo 6 | lockstepctl queue publish "$name-full"
test "$(consume "$name-full" 5)" = '2 3 4 5 6'
lockstepctl queue redrive "$name-dead"
test "$(consume "$name-dead" 1)" = poison
# On any date, one message of a year is there beside this one.
consume "$name-delayed" 2 | grep 'in a second'
echo 'order 1.3' | lockstepctl queue publish "$name-keyed.fifo" --key customer-1
test "$(consume "$name-keyed.fifo" 13 | grep -o '1\..' | xargs)" = '1.1 1.2 1.3'
((version >= 5)) || exit 0

# An administrator replaces what an application has declared, but only once.
lockstepctl queue create "$name-declared" --partitions 2
lockstepctl cache ns create "$name-declared" --max-bytes 7000
refused QUEUE_EXISTS lockstepctl queue create "$name-taken-over" --partitions 2
refused NAMESPACE_EXISTS lockstepctl cache ns create "$name-taken-over" --max-bytes 7000
lockstepctl quota set "$name" --memory 32Mi
lockstepctl quota rm "$name"

# The group goes on after its last delivery, and each pending entry is with its consumer.
key=$name:stream
test "$(redis "XREADGROUP GROUP workers eve COUNT 1 STREAMS $key >")" = "$key 7-1 job 7 empty"
test "$(redis "XREADGROUP GROUP workers ada STREAMS $key 0")" = "$key 4-1 job 4 empty"
test "$(redis "XAUTOCLAIM $key workers eve 0 0 JUSTID")" = '0-0 4-1 5-1 6-1 7-1'
test "$(redis "XACK $key workers 3-1 4-1 5-1 6-1 7-1" "XADD $key 10-* job 11" "XTRIM $key MAXLEN 2")" = '4 10-2 6'
test "$(redis "XADD $name:empty-stream 99-* job 1" "XGROUP DELCONSUMER $name:large-stream workers ada")" = '99-1 550'
test "$(redis "DEL $key $name:empty-stream $name:timed-stream $name:large-stream")" = 4
