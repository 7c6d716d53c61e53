package lockstep

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	// Several elections on a busy machine.
	requestLimit, stepLimit = 20 * time.Second, 60 * time.Second
	poll                    = 20 * time.Millisecond
)

// cluster is real nodes, which a test may break. They are killed at its end.
type cluster struct {
	t         *testing.T
	dir       string
	env       []string
	firstPort int
	nodes     []*exec.Cmd
	http      *http.Client
	scheme    string
}

// program returns a program of the build that is tested.
func program(name string) string {
	if dir := os.Getenv("LOCKSTEP_BIN"); dir != "" {
		return filepath.Join(dir, name)
	}
	home, _ := os.UserHomeDir()
	return filepath.Join(home, ".cache/lockstep/target/release", name)
}

// startCluster starts nodes. With a CA file they speak TLS.
func startCluster(t *testing.T, size int, ca string, env ...string) *cluster {
	c := &cluster{t: t, dir: t.TempDir(), env: env, firstPort: freePorts(3 * size), nodes: make([]*exec.Cmd, size)}
	c.http, c.scheme = &http.Client{Timeout: time.Second, Transport: &http.Transport{}}, "http"
	if ca != "" {
		c.http.Transport, c.scheme = &http.Transport{TLSClientConfig: must(LoadTLS(ca, "", ""))}, "https"
	}
	t.Cleanup(func() {
		for at := range c.nodes {
			c.kill(at)
		}
	})
	for at := range c.nodes {
		c.start(at)
	}
	c.waitReady()
	return c
}

// addresses returns those for clients (0), peers (1) or HTTP (2).
func (c *cluster) addresses(kind int) (all []string) {
	for at := range c.nodes {
		all = append(all, fmt.Sprintf("127.0.0.1:%d", c.firstPort+3*at+kind))
	}
	return all
}

func (c *cluster) start(at int) {
	name := fmt.Sprintf("node-%d", at+1)
	log := must(os.OpenFile(filepath.Join(c.dir, name+".log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600))
	defer log.Close()
	node := exec.Command(program("lockstep-node"), "serve")
	node.Stdout, node.Stderr = log, log
	node.Env = append(append(os.Environ(),
		"LOCKSTEP_NAME="+name,
		"LOCKSTEP_DATA_DIR="+filepath.Join(c.dir, name),
		"LOCKSTEP_CLIENT_LISTEN="+c.addresses(0)[at],
		"LOCKSTEP_PEER_LISTEN="+c.addresses(1)[at],
		"LOCKSTEP_HTTP_LISTEN="+c.addresses(2)[at],
		"LOCKSTEP_INITIAL_NODES="+strings.Join(c.addresses(1), ","),
		fmt.Sprint("LOCKSTEP_REPLICATION_FACTOR=", len(c.nodes)),
	), c.env...)
	if err := node.Start(); err != nil {
		c.t.Fatalf("%v: run `make build`, or set LOCKSTEP_BIN", err)
	}
	c.nodes[at] = node
}

func (c *cluster) kill(at int) {
	if node := c.nodes[at]; node != nil {
		_ = node.Process.Kill()
		_ = node.Wait()
		c.nodes[at] = nil
	}
}

func (c *cluster) waitReady() {
	for _, address := range c.addresses(2) {
		until(c.t, address+" is ready", func() bool {
			response, err := c.http.Get(c.scheme + "://" + address + "/readyz")
			return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
		})
	}
}

func (c *cluster) client() *Client {
	return must(NewClient(Config{Endpoints: c.addresses(2), RequestTimeout: requestLimit}))
}

// freePorts returns the first of some ports that no outgoing connection gets, and no other suite takes.
func freePorts(count int) int {
search:
	for {
		first := 6144 + int(random(int64(1024-count)))
		for port := first; port < first+count; port++ {
			listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
			if err != nil {
				continue search
			}
			listener.Close()
		}
		return first
	}
}

func until(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(stepLimit); !condition(); time.Sleep(poll) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within %v", what, stepLimit)
		}
	}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 3*stepLimit)
	t.Cleanup(cancel)
	return ctx
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
