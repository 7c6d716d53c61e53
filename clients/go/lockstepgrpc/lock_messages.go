package lockstepgrpc

import (
	"bytes"
	"math"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/lockpb"
)

// lockOperationOf reports whether the call's numbers fit their fields.
func lockOperationOf(call *transport.LockCall) (operation *lockpb.Operation, isExact bool) {
	operation = &lockpb.Operation{Serial: call.Serial, AckedBelow: call.AckedBelow, Traceparent: call.Traceparent}
	for _, acked := range call.Acked {
		operation.Acked = append(operation.Acked, &lockpb.SerialRange{First: acked.First, Last: acked.Last})
	}
	if call.Acquire == nil {
		operation.Operation = &lockpb.Operation_Release{Release: &lockpb.ReleaseOperation{Name: call.Release.Name, Token: call.Release.Token}}
		return operation, true
	}
	// A caller that has given up may change the value while it is being sent.
	acquire := &lockpb.AcquireOperation{Owner: call.Acquire.Owner, Value: bytes.Clone(call.Acquire.Value)}
	for _, lock := range call.Acquire.Locks {
		if min(lock.Permits, lock.Size) < 0 || max(lock.Permits, lock.Size) > math.MaxInt32 {
			return nil, false
		}
		mode := lockpb.LockMode(lockpb.LockMode_value[lock.Mode])
		acquire.Locks = append(acquire.Locks, &lockpb.LockSpec{Name: lock.Name, Mode: mode, Permits: uint32(lock.Permits), Size: uint32(lock.Size)})
	}
	if timeout := call.Acquire.Timeout; timeout != nil && *timeout == 0 {
		acquire.Wait = &lockpb.Wait{Wait: &lockpb.Wait_NoWait{NoWait: &lockpb.NoWait{}}}
	} else if timeout != nil {
		acquire.Wait = &lockpb.Wait{Wait: &lockpb.Wait_TimeoutMs{TimeoutMs: millis(*timeout)}}
	}
	operation.Operation = &lockpb.Operation_Acquire{Acquire: acquire}
	return operation, true
}

func grantsOf(result *lockpb.OperationResult) (grants []transport.Grant) {
	for _, grant := range result.GetGranted().GetGrants() {
		grants = append(grants, transport.Grant{Name: grant.Name, Token: grant.Token})
	}
	return grants
}
