package lockstepgrpc

import (
	"io"
	"net"
	"sync"
	"testing"
)

// proxy is a load balancer in front of one node. It can hold back or break the connections that it has; new ones work.
type proxy struct {
	address string

	mu   sync.Mutex
	open []*passage
}

// passage is one connection through a proxy.
type passage struct {
	client, node net.Conn
	// toNode and toClient are locked while bytes are held back.
	toNode, toClient sync.Mutex
}

func startProxy(t *testing.T, node string) *proxy {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	p := &proxy{address: listener.Addr().String()}
	t.Cleanup(func() { listener.Close(); p.cut() })
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			way := &passage{client: client, node: must(net.Dial("tcp", node))}
			p.mu.Lock()
			p.open = append(p.open, way)
			p.mu.Unlock()
			go relay(way.node, way.client, &way.toNode)
			go relay(way.client, way.node, &way.toClient)
		}
	}()
	return p
}

func relay(to, from net.Conn, gate *sync.Mutex) {
	_, _ = io.Copy(gatedWriter{to, gate}, from)
	gate.Lock()
	defer gate.Unlock()
	to.Close()
}

type gatedWriter struct {
	to   io.Writer
	gate *sync.Mutex
}

func (w gatedWriter) Write(data []byte) (int, error) {
	w.gate.Lock()
	defer w.gate.Unlock()
	return w.to.Write(data)
}

func requests(way *passage) *sync.Mutex { return &way.toNode }
func answers(way *passage) *sync.Mutex  { return &way.toClient }

// hold keeps the requests or the answers of the present connections back, until release.
func (p *proxy) hold(direction func(*passage) *sync.Mutex) (release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	held := p.open
	for _, way := range held {
		direction(way).Lock()
	}
	return func() {
		for _, way := range held {
			direction(way).Unlock()
		}
	}
}

func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, way := range p.open {
		way.client.Close()
		way.node.Close()
	}
	p.open = nil
}
