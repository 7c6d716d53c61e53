package lockstepgrpc

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const (
	// Above the largest value, 16 MiB.
	maxAnswerBytes = 32 << 20
	// As the node's own. Fixed windows spare the ping with which gRPC would follow each answer to measure the link.
	streamWindow, connectionWindow = 4 << 20, 16 << 20
	// A wait or a watch has no answer to miss, so pings tell whether its node lives. gRPC allows no shorter interval.
	pingInterval, pingLimit = 10 * time.Second, 5 * time.Second
)

// connection is one HTTP/2 connection, with its pipes.
type connection struct {
	grpc  *grpc.ClientConn
	token string
	made  time.Time
	users sync.WaitGroup

	mu       sync.Mutex
	cache    *cachePipe
	sessions map[uint64]*sessionPipe
}

func connect(address string, security credentials.TransportCredentials, token string) (*connection, error) {
	// passthrough resolves the name at each dial, as net/http does.
	client, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(security),
		grpc.WithNoProxy(),
		grpc.WithStaticStreamWindowSize(streamWindow),
		grpc.WithStaticConnWindowSize(connectionWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: pingLimit}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswerBytes)),
	)
	if err != nil {
		return nil, err
	}
	return &connection{grpc: client, token: token, made: time.Now(), sessions: map[uint64]*sessionPipe{}}, nil
}

// closeWhenUnused ends the pipes too. No user may be added any more.
func (c *connection) closeWhenUnused() {
	c.users.Wait()
	_ = c.grpc.Close()
}

// call makes a call that has one answer.
func (c *connection) call(ctx context.Context, request *transport.Request) ([]byte, error) {
	method, message, err := parse(request)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.begin(ctx, &grpc.StreamDesc{}, request, message)
	if err != nil {
		return nil, err
	}
	return method.receive(stream)
}

// watch makes a call that has many answers.
func (c *connection) watch(ctx context.Context, request *transport.Request) (next func() ([]byte, error), err error) {
	method, message, err := parse(request)
	if err != nil {
		return nil, err
	}
	stream, err := c.begin(ctx, &grpc.StreamDesc{ServerStreams: true}, request, message)
	if err == nil {
		err = awaitAcceptance(stream, method.answer.New().Interface())
	}
	return func() ([]byte, error) { return method.receive(stream) }, err
}

// begin sends a call's only request. Unlike Invoke, it tells a request that was never sent from one without an answer.
func (c *connection) begin(ctx context.Context, kind *grpc.StreamDesc, request *transport.Request, message proto.Message) (grpc.ClientStream, error) {
	stream, err := c.grpc.NewStream(withHeaders(ctx, request), kind, request.Method)
	if err != nil {
		return nil, err
	}
	request.IsSent.Store(true)
	// If the node has ended the stream, receiving says why.
	_ = stream.SendMsg(message)
	return stream, nil
}

// openPipe opens a stream that outlasts the request for which it is opened.
func (c *connection) openPipe(ctx context.Context, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx = withHeaders(ctx, &transport.Request{Token: c.token})
	return c.grpc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method, options...)
}

// withHeaders replaces the metadata of ctx, which the caller may have meant for another server.
func withHeaders(ctx context.Context, request *transport.Request) context.Context {
	return metadata.NewOutgoingContext(ctx, metadata.New(request.Headers()))
}

// awaitAcceptance waits for the node's headers. A stream that has none is over, and receiving from it says why.
func awaitAcceptance(stream grpc.ClientStream, answer any) error {
	if headers, err := stream.Header(); headers != nil || err != nil {
		return err
	}
	return stream.RecvMsg(answer)
}
