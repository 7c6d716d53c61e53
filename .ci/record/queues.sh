# What .ci/record-data stores of queues and topics, natively and through SQS, and asks about them.

readonly ARN=arn:aws:sqs:us-east-1:000000000000

has_message() { lockstepctl queue peek "$1" | grep "$2"; }

fill_queues() {
    local n
    lockstepctl queue create "$1-failed" --partitions 1
    lockstepctl queue create "$1" --partitions 1 --dead-letter-queue "$1-failed" --max-deliveries 1
    echo poison | lockstepctl queue publish "$1"
    lockstepctl queue consume "$1" --count 1 --exec false 2>/dev/null || true
    await has_message "$1-failed" poison
    seq 60 | lockstepctl queue publish "$1" --key customer-17 --header kind=order
    lockstepctl queue consume "$1" --count 10
    # Large entries stay in the journal, which is another way to the disk.
    seq -s , 1200 | lockstepctl queue publish "$1" --key customer-17
    lockstepctl queue create "$1-paused" --partitions 2 --max-length 77 --overflow drop-oldest
    echo urgent | lockstepctl queue publish "$1-paused" --priority 9 --id once
    lockstepctl queue pause "$1-paused"

    lockstepctl queue create "$1-full" --partitions 1 --max-length 5
    seq 5 | lockstepctl queue publish "$1-full"
    lockstepctl queue create "$1-dead" --partitions 1 --max-deliveries 1
    echo poison | lockstepctl queue publish "$1-dead"
    lockstepctl queue consume "$1-dead" --count 1 --exec false 2>/dev/null || true
    await has_message "$1-dead" dead
    lockstepctl queue create "$1-taken-over" --partitions 1

    lockstepctl queue create "$1-keyed.fifo" --partitions 4 --id-window 24h
    echo purged | lockstepctl queue publish "$1-keyed.fifo" --key customer-1 --id purged
    lockstepctl queue purge "$1-keyed.fifo"
    for n in 1 2 3 4 5 6; do
        printf 'order %s\n' "$n.1" "$n.2" | lockstepctl queue publish "$1-keyed.fifo" --key "customer-$n" --id order
    done

    # Not asked about, since the answers depend on the day; they only have to be readable.
    lockstepctl queue create "$1-timed" --partitions 1
    echo later | lockstepctl queue publish "$1-timed" --delay 24h --ttl 48h
    lockstepctl queue create "$1-delayed" --partitions 1
    echo 'in a year' | lockstepctl queue publish "$1-delayed" --delay 365d
    echo 'for a year' | lockstepctl queue publish "$1-delayed" --ttl 365d
    echo 'in a second' | lockstepctl queue publish "$1-delayed" --delay 1s
}

fill_topic() {
    lockstepctl topic create "$1"
    lockstepctl queue create "$1-all" --partitions 1
    lockstepctl queue create "$1-abroad" --partitions 1
    lockstepctl topic subscribe "$1" "$1-all"
    lockstepctl topic subscribe "$1" "$1-abroad" --filter abroad=yes
    echo 'sale 1' | lockstepctl topic publish "$1" --key customer-17
    echo 'sale 2' | lockstepctl topic publish "$1" --key customer-17 --header abroad=yes
}

fill_sqs() {
    local n queue
    sqs CreateQueue '{"QueueName":"'"$1"'-sqs","Attributes":{"VisibilityTimeout":"45"},"tags":{"team":"billing"}}'
    sqs SetQueueAttributes '{"QueueUrl":"'"$1"'-sqs","Attributes":{"RedrivePolicy":
        "{\"deadLetterTargetArn\":\"'"$ARN:$1"'-failed\",\"maxReceiveCount\":7}"}}'
    sqs CreateQueue '{"QueueName":"'"$1"'.fifo","Attributes":{"FifoQueue":"true","ContentBasedDeduplication":"true"}}'
    for queue in "$1-sqs" "$1.fifo"; do
        # SQS keeps a message for two weeks at most, and tests read these for years.
        gateway queue.v1.QueueService/GetQueue '{"name":"'"$queue"'"}' |
            jq '.. | select(.settings?) | {name, expectedRevision: .revision, settings: (.settings | .retentionMs = 0)}' |
            gateway queue.v1.QueueService/UpdateQueue @-
        for n in 1 2 3; do
            sqs SendMessage '{"QueueUrl":"'"$queue"'","MessageBody":"job '$n'","MessageGroupId":"customer-17",
                "MessageAttributes":{"count":{"DataType":"Number","StringValue":"'$n'"},
                "picture":{"DataType":"Binary","BinaryValue":"AP8="}}}'
        done
    done
    # In flight when the nodes stop.
    sqs CreateQueue '{"QueueName":"'"$1"'-timed.fifo","Attributes":{"FifoQueue":"true"}}'
    sqs SendMessage '{"QueueUrl":"'"$1"'-timed.fifo","MessageBody":"taken","MessageGroupId":"a","MessageDeduplicationId":"a"}'
    sqs ReceiveMessage '{"QueueUrl":"'"$1"'-timed.fifo","VisibilityTimeout":3600,"WaitTimeSeconds":10}' | grep taken
}

has_move_task() { sqs ListMessageMoveTasks '{"SourceArn":"'"$ARN:$1"'"}' | jq -e ".Results[0] | $2"; }

# One task is complete, and one waits for room in its destination.
fill_move_tasks() {
    local task
    for task in moved stuck; do
        lockstepctl queue create "$1-$task-from" --partitions 1
        sqs SetQueueAttributes '{"QueueUrl":"'"$1-$task"'-from","Attributes":{"RedriveAllowPolicy":
            "{\"redrivePermission\":\"byQueue\",\"sourceQueueArns\":[\"'"$ARN:$1-$task"'\"]}"}}'
        lockstepctl queue create "$1-$task" --partitions 1 --max-length 3 --dead-letter-queue "$1-$task-from"
        seq 3 | lockstepctl queue publish "$1-$task-from"
        [[ $task == moved ]] || seq 3 | lockstepctl queue publish "$1-$task"
        sqs StartMessageMoveTask '{"SourceArn":"'"$ARN:$1-$task"'-from","DestinationArn":"'"$ARN:$1-$task"'"}'
    done
    await has_move_task "$1-moved-from" '.Status == "COMPLETED"'
    await has_move_task "$1-stuck-from" '.Status == "RUNNING"'
}

describe_queues() {
    local queue
    ask queue peek "$1" --limit 100
    for queue in -failed -paused -all -abroad .fifo -full -moved; do
        ask queue peek "$1$queue"
    done
    ask queue peek "$1-keyed.fifo" --limit 100
    for queue in -paused -dead -declared -taken-over; do
        ask queue describe "$1$queue"
    done
    ask topic describe "$1"
    ask_port sqs ListQueueTags '{"QueueUrl":"'"$1"'-sqs"}'
    for queue in -sqs .fifo -moved-from; do
        ask_port sqs GetQueueAttributes '{"QueueUrl":"'"$1$queue"'","AttributeNames":["All"]}'
    done
    ask_port sqs ListMessageMoveTasks '{"SourceArn":"'"$ARN:$1"'-moved-from"}'
}
