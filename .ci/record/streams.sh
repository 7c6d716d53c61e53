# What .ci/record-data stores in Redis streams, and asks about them.

# The stream NAME:stream has the entries 3-1 to 10-1 but 9-1. In its group `workers`, ada has 4-1 pending, and bob 5-1
# and 6-1, of which he has claimed the first from ada.
fill_streams() {
    local command key=$1:stream
    redis "$(repeat 10 "XADD $key #-1 job # empty \"\""$'\n')"
    # One command at a time, so that these are many log entries.
    while read -r command; do redis "$command"; done <<END
XTRIM $key MINID 3
XDEL $key 9-1
XGROUP CREATE $key workers 0
XGROUP CREATE $key auditors \$
XGROUP CREATE $key gone 0
XREADGROUP GROUP gone ada STREAMS $key >
XGROUP DESTROY $key gone
XREADGROUP GROUP workers ada COUNT 3 STREAMS $key >
XREADGROUP GROUP workers bob COUNT 1 STREAMS $key >
XACK $key workers 3-1
XCLAIM $key workers bob 0 5-1
XREADGROUP GROUP workers ada STREAMS $key 0
XGROUP CREATECONSUMER $key workers idle
XGROUP CREATECONSUMER $key workers gone
XGROUP DELCONSUMER $key workers gone
XGROUP SETID $key auditors 7-1
XREADGROUP GROUP auditors eve COUNT 1 NOACK STREAMS $key >
XGROUP CREATE $1:empty-stream workers \$ MKSTREAM
XSETID $1:empty-stream 99-0
XADD $1:timed-stream * id generated
EXPIRE $1:timed-stream $CENTURY
END
    key=$1:large-stream
    redis "EVAL \"for n = 1, $LARGE do redis.call('XADD', KEYS[1], n .. '-0', 'n', n) end\" 1 $key"
    redis "XGROUP CREATE $key workers 0"
    redis "XREADGROUP GROUP workers ada COUNT 600 STREAMS $key >"
    redis "XAUTOCLAIM $key workers bob 0 0 COUNT 50"
}

describe_streams() {
    local key
    for key in "$1":{,empty-,timed-,large-}stream; do
        ask_port redis XINFO STREAM "$key" FULL COUNT 0
    done
    ask_port redis XPENDING "$1:stream" workers
}
