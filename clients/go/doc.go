// Package lockstep is the Go client for Lockstep's locks, queues, topics and cache. It calls the JSON gateway on the nodes'
// HTTP ports, and needs only the standard library. The modules beside it add gRPC (lockstepgrpc) and OpenTelemetry
// (lockstepotel).
//
// A [Client] fails over between nodes; begin with [Client.Lock], [Client.Queue] or [Client.Cache]. A [Session] is a lease
// that keeps itself alive and holds locks. A [Hold] has a fencing token, and a channel that is closed when it is lost. A
// [Producer] sends messages, and [Queue.Work] handles them.
//
// A lock counts as held only while the cluster cannot have given it to anybody else, and an operation takes effect at
// most once, however often it is sent. All types are safe for concurrent use, unless they say otherwise.
package lockstep
