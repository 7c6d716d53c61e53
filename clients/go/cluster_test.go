package lockstep

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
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

// cluster is real nodes, which a test may break. They are killed at its end, and it fails if one has panicked.
type cluster struct {
	// HTTP has the address of each node's gateway.
	HTTP []string
	// Endpoints has each node's gRPC address.
	Endpoints []string
	// Only deployment.py has one address for all gateways, and the environment of each user.
	Balancer string `json:"http_address"`
	Users    map[string]map[string]string

	commands io.Writer
	answers  *bufio.Scanner
}

// program returns a program of the build that is tested, from where the launcher takes the node.
func program(name string) string {
	if dir := os.Getenv("LOCKSTEP_BIN"); dir != "" {
		return filepath.Join(dir, name)
	}
	target := os.Getenv("CARGO_TARGET_DIR")
	if target == "" {
		target = filepath.Join(must(os.UserHomeDir()), ".cache/lockstep/target")
	}
	return filepath.Join(target, "checked", name)
}

// startCluster starts nodes with the launcher of the Python client's tests. A setting is written SHARDS=2.
func startCluster(t testing.TB, size int, settings ...string) *cluster {
	return launch(t, append([]string{"../python/tests/cluster.py", t.TempDir(), fmt.Sprint(size)}, settings...)...)
}

func launch(t testing.TB, arguments ...string) *cluster {
	launcher := exec.Command("python3", arguments...)
	var stderr strings.Builder
	launcher.Stderr = &stderr
	commands, answers := must(launcher.StdinPipe()), bufio.NewScanner(must(launcher.StdoutPipe()))
	if err := launcher.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		commands.Close()
		if err := launcher.Wait(); err != nil {
			t.Errorf("the launcher: %v: %s", err, &stderr)
		}
	})
	c := &cluster{commands: commands, answers: answers}
	if !answers.Scan() || json.Unmarshal(answers.Bytes(), c) != nil {
		t.Fatal("the nodes did not start: run `make build ASSERTIONS=1`, or set LOCKSTEP_BIN")
	}
	return c
}

// do has the launcher carry out a command, such as ("kill", 2).
func (c *cluster) do(t *testing.T, command ...any) {
	t.Helper()
	if _, err := fmt.Fprintln(c.commands, command...); err != nil || !c.answers.Scan() {
		t.Fatalf("the launcher ended at %v", command)
	}
}

func (c *cluster) client() *Client {
	return must(NewClient(Config{Endpoints: c.HTTP, RequestTimeout: requestLimit}))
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
