package lockstepgrpc

import (
	"bytes"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/cachepb"
)

// operationOf copies the value, which a caller that has given up may change while it is being sent.
func operationOf(o *transport.Operation) *cachepb.Operation {
	message := &cachepb.Operation{Key: o.Key}
	switch {
	case o.Get != nil:
		message.Operation = &cachepb.Operation_Get{Get: &cachepb.Get{}}
		return message
	case o.Put != nil:
		put := &cachepb.Put{Value: bytes.Clone(o.Put.Value), Lifetime: lifetimeOf(o.Put), Condition: conditionOf(o.Put)}
		message.Operation = &cachepb.Operation_Put{Put: put}
	case o.Delete != nil:
		deletion := &cachepb.Delete{Condition: conditionOf(o.Delete), MarkLoading: o.Delete.MarkLoading}
		message.Operation = &cachepb.Operation_Delete{Delete: deletion}
	case o.Increment != nil:
		increment := &cachepb.Increment{By: int64(o.Increment.By), Lifetime: lifetimeOf(o.Increment)}
		message.Operation = &cachepb.Operation_Increment{Increment: increment}
	case o.Touch != nil:
		message.Operation = &cachepb.Operation_Touch{Touch: &cachepb.Touch{Lifetime: lifetimeOf(o.Touch)}}
	}
	message.Identity = &cachepb.Identity{ClientId: o.Identity.Client, Serial: o.Identity.Serial, IsRepeat: o.Identity.IsRepeat}
	if o.Fence != nil {
		message.Fence = &cachepb.Fence{Lock: o.Fence.Lock, Token: o.Fence.Token}
	}
	return message
}

func lifetimeOf(m *transport.Mutation) *cachepb.Lifetime {
	for name, value := range m.Lifetime {
		switch name {
		case "ttlMs":
			return &cachepb.Lifetime{Lifetime: &cachepb.Lifetime_TtlMs{TtlMs: millis(value.(time.Duration))}}
		case "ttlIfNewMs":
			return &cachepb.Lifetime{Lifetime: &cachepb.Lifetime_TtlIfNewMs{TtlIfNewMs: millis(value.(time.Duration))}}
		case "clearTtl":
			return &cachepb.Lifetime{Lifetime: &cachepb.Lifetime_ClearTtl{ClearTtl: true}}
		case "forever":
			return &cachepb.Lifetime{Lifetime: &cachepb.Lifetime_Forever{Forever: true}}
		}
		panic("lockstepgrpc is older than the client, and lacks the lifetime " + name)
	}
	return nil
}

func conditionOf(m *transport.Mutation) *cachepb.Condition {
	for name, value := range m.Condition {
		switch name {
		case "absent":
			return &cachepb.Condition{Condition: &cachepb.Condition_Absent{Absent: true}}
		case "present":
			return &cachepb.Condition{Condition: &cachepb.Condition_Present{Present: true}}
		case "value":
			return &cachepb.Condition{Condition: &cachepb.Condition_Value{Value: value.([]byte)}}
		case "version":
			v := value.(transport.Version)
			version := &cachepb.Version{Term: v.Term, Grant: v.Grant, Sequence: v.Sequence}
			return &cachepb.Condition{Condition: &cachepb.Condition_Version{Version: version}}
		}
		panic("lockstepgrpc is older than the client, and lacks the condition " + name)
	}
	return nil
}

// millis rounds up, because 0 stands for a default on the wire.
func millis(span time.Duration) uint64 {
	return uint64((max(span, 0) + time.Millisecond - 1) / time.Millisecond)
}

func resultOf(message *cachepb.OperationResult) (r transport.Result) {
	switch result := message.GetResult().(type) {
	case *cachepb.OperationResult_Get:
		r.Get.Value, r.Get.Version = result.Get.Value, versionOf(result.Get.Version)
	case *cachepb.OperationResult_Put:
		r.Put.Written, r.Put.Version = result.Put.Written, versionOf(result.Put.Version)
	case *cachepb.OperationResult_Delete:
		r.Delete.Deleted, r.Delete.Version = result.Delete.Deleted, versionOf(result.Delete.Version)
	case *cachepb.OperationResult_Increment:
		r.Increment.Value, r.Increment.Version = result.Increment.Value, versionOf(result.Increment.Version)
	case *cachepb.OperationResult_Touch:
		r.Touch.Touched, r.Touch.Version = result.Touch.Touched, versionOf(result.Touch.Version)
	case *cachepb.OperationResult_Failure:
		r.Failure = refusalFrom(result.Failure)
	}
	return r
}

func versionOf(v *cachepb.Version) transport.Version {
	return transport.Version{Term: v.GetTerm(), Grant: v.GetGrant(), Sequence: v.GetSequence()}
}
