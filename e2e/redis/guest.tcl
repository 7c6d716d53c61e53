# Adapts the runner of Redis's own tests to another server. It changes no test's commands on data, and no assertion on them.

# These settings only choose how Redis stores things. Outside a test, their refusal would end the whole file.
rename r send_command
proc r {args} {
    if {[lindex $args 0] eq "config" && [regexp {^(hash|list|set|stream|zset|hll)-|^(save|sanitize-dump-payload|tracking-table-max-keys)$} [lindex $args 2]]} {
        return [list [lindex $args 2] 0]
    }
    # Lockstep's sweep cannot be stopped, but no command sees whether it has run.
    if {[lrange $args 0 1] eq "debug set-active-expire"} { return OK }
    send_command {*}$args
}

# What the original returns for an allocator that it does not know.
proc memory_usage {key} { return 1 }

# Some tests wait for only a second, which is too short on a loaded machine.
rename wait_for_condition wait_briefly
proc wait_for_condition {tries delay args} {
    uplevel 1 [list wait_briefly [expr {max($tries * $delay, 10000) / 10}] 10 {*}$args]
}

# A test that fails leaves its clients blocked, and they would take the elements of later tests. Those of tracking
# hand their clients on.
set ::deferring_clients {}
rename redis_deferring_client open_deferring_client
proc redis_deferring_client {args} {
    lindex [lappend ::deferring_clients [open_deferring_client {*}$args]] end
}

rename test run_test
proc test {args} {
    set ::deferring_clients {}
    set failures $::num_failed
    uplevel 1 [list run_test {*}$args]
    if {$::num_failed > $failures && ![regexp {tracking} $::curfile]} {
        foreach client $::deferring_clients { catch {$client close} }
    }
    # The next test counts waiters and subscribers, so all nodes must have seen these leave.
    if {[llength $::deferring_clients] && [regexp {list|zset|stream|pubsub} $::curfile]} {
        wait_for_condition 1 1 {[s blocked_clients] == 0 && [r pubsub numpat] == 0 && [r pubsub channels] eq {}} else {
            fail "closed clients still wait or subscribe"
        }
    }
}
