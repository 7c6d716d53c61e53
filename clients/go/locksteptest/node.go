// Package locksteptest starts a real Lockstep node for a test.
//
// It runs the program that LOCKSTEP_NODE_BIN names, or else lockstep-node in the PATH.
package locksteptest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
)

// How long a node may take to start, to answer, and to stop. It needs less than a second on an idle machine.
const limit = time.Minute

// Node is a cluster of one node, without TLS or users, that lives as long as its test.
type Node struct {
	// The addresses of its ports, as host:port. ClientAddress is that of gRPC.
	ClientAddress string `json:"client"`
	HTTPAddress   string `json:"http"`
	RedisAddress  string `json:"redis"`
	SQSAddress    string `json:"sqs"`
	// Client is connected to it, and closed at the end of the test.
	Client *lockstep.Client `json:"-"`

	t testing.TB
}

// Start starts an empty node. At the end of the test it is stopped, and its data is removed. Its warnings go to the test's
// log.
func Start(t testing.TB) *Node {
	t.Helper()
	process := exec.Command(cmp.Or(os.Getenv("LOCKSTEP_NODE_BIN"), "lockstep-node"), "dev", "--fixture")
	process.Stderr = t.Output()
	// The node ends when its input does, so it does not outlive a test that is killed.
	input, err := process.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := process.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := process.Start(); err != nil {
		t.Fatalf("locksteptest: %v: unpack lockstep-node from a release into the PATH, or name it in LOCKSTEP_NODE_BIN", err)
	}
	kill := func() { _ = process.Process.Kill() }
	t.Cleanup(func() {
		input.Close()
		defer time.AfterFunc(limit, kill).Stop()
		if err := process.Wait(); err != nil {
			t.Errorf("locksteptest: the node has failed: %v", err)
		}
	})

	node := &Node{t: t}
	defer time.AfterFunc(limit, kill).Stop()
	if err := json.NewDecoder(output).Decode(node); err != nil {
		t.Fatalf("locksteptest: `%s` did not print its addresses: %v", process, err)
	}
	if node.Client, err = lockstep.NewClient(node.Config()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(node.Client.Close)
	return node
}

// Config returns the configuration for a client of your own.
func (n *Node) Config() lockstep.Config {
	return lockstep.Config{Endpoints: []string{n.HTTPAddress}}
}

// ExpireLock has the sessions that hold a lock, semaphore, election or job run out now, and returns their number. Others
// can take it at once. A holder hears of the loss at its next call or keep-alive, as after a long pause.
func (n *Node) ExpireLock(name string) int {
	n.t.Helper()
	return n.expire("lock", name)
}

// ExpireSession has a session run out now. It reports false if the session was over already.
func (n *Node) ExpireSession(id lockstep.SessionID) bool {
	n.t.Helper()
	return n.expire("session", strconv.FormatUint(uint64(id), 10)) > 0
}

// ExpireLeases has the leases of a queue's unsettled messages run out now, and returns their number.
func (n *Node) ExpireLeases(queue string) int {
	n.t.Helper()
	return n.expire("queue", queue)
}

func (n *Node) expire(kind, name string) int {
	n.t.Helper()
	// A map of strings always has a JSON form.
	request, _ := json.Marshal(map[string]string{kind: name})
	client := http.Client{Timeout: limit, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Post("http://"+n.HTTPAddress+"/dev/expire", "application/json", bytes.NewReader(request))
	if err != nil {
		n.t.Fatalf("locksteptest: %v", err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	var answer struct{ Expired int }
	if err != nil || response.StatusCode != http.StatusOK || json.Unmarshal(body, &answer) != nil {
		n.t.Fatalf("locksteptest: cannot expire the %s %q: %s: %s", kind, name, response.Status, body)
	}
	return answer.Expired
}
