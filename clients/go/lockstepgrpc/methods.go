package lockstepgrpc

import (
	"fmt"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/cachepb"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/lockpb"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/queuepb"
	"github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen/sessionpb"
)

// method has the types of a call's messages.
type method struct {
	request, answer protoreflect.MessageType
}

// methods returns all of them by /package.Service/Method.
var methods = sync.OnceValue(func() map[string]method {
	all := map[string]method{}
	for _, file := range []protoreflect.FileDescriptor{
		sessionpb.File_lockstep_session_v1_session_proto, lockpb.File_lockstep_lock_v1_lock_proto,
		queuepb.File_lockstep_queue_v1_queue_proto, queuepb.File_lockstep_queue_v1_schedule_proto,
		cachepb.File_lockstep_cache_v1_cache_proto,
	} {
		for s := range file.Services().Len() {
			service := file.Services().Get(s)
			for m := range service.Methods().Len() {
				call := service.Methods().Get(m)
				all[fmt.Sprintf("/%s/%s", service.FullName(), call.Name())] = method{typeOf(call.Input()), typeOf(call.Output())}
			}
		}
	}
	return all
})

func typeOf(message protoreflect.MessageDescriptor) protoreflect.MessageType {
	// Generated code registers all its messages.
	found, _ := protoregistry.GlobalTypes.FindMessageByName(message.FullName())
	return found
}

// parse refuses a body that the gateway would refuse.
func parse(request *transport.Request) (method, proto.Message, error) {
	called := methods()[request.Method]
	message := called.request.New().Interface()
	if err := protojson.Unmarshal(request.Body, message); err != nil {
		return called, nil, &transport.Refusal{Code: uint(codes.InvalidArgument), Reason: "INVALID_ARGUMENT", Message: err.Error()}
	}
	return called, message, nil
}

// receive returns the next answer with all its fields, as the gateway does.
func (m method) receive(stream grpc.ClientStream) ([]byte, error) {
	answer := m.answer.New().Interface()
	if err := stream.RecvMsg(answer); err != nil {
		return nil, err
	}
	return protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(answer)
}
