package lockstepgrpc

import (
	"errors"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// refusalOf returns nil if err leaves open whether the node has heard the request.
func refusalOf(err error) *transport.Refusal {
	if refusal, ok := errors.AsType[*transport.Refusal](err); ok {
		return refusal
	}
	answer := status.Convert(err)
	refusal := &transport.Refusal{Code: uint(answer.Code()), Message: answer.Message()}
	for _, detail := range answer.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			refusal.Reason, refusal.Metadata = detail.GetReason(), detail.GetMetadata()
		case *errdetails.RetryInfo:
			refusal.RetryAfter = detail.GetRetryDelay().AsDuration()
		}
	}
	// The client asks for less when it hears what the gateway says of such an answer. gRPC has no error value for it.
	if answer.Code() == codes.ResourceExhausted && strings.Contains(answer.Message(), "message larger than max") {
		refusal.Code = uint(codes.OutOfRange)
		return refusal
	}
	switch answer.Code() {
	// gRPC itself gives these for a broken connection or stream, and for the end of a context.
	case codes.Unavailable, codes.Internal, codes.Unknown, codes.ResourceExhausted, codes.Canceled, codes.DeadlineExceeded:
		if refusal.Reason == "" {
			return nil
		}
	}
	return refusal
}

// failure is a refusal inside an answer of a pipe.
type failure interface {
	GetCode() int32
	GetReason() string
	GetMessage() string
	GetMetadata() map[string]string
	GetRetryAfterMs() uint64
}

func refusalFrom(f failure) *transport.Refusal {
	return &transport.Refusal{
		Code: uint(f.GetCode()), Reason: f.GetReason(), Message: f.GetMessage(), Metadata: f.GetMetadata(),
		RetryAfter: time.Duration(f.GetRetryAfterMs()) * time.Millisecond,
	}
}
