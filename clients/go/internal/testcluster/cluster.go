// Package testcluster starts real nodes for the tests of these modules, with the launchers of the Python client's tests.
// It needs a checkout.
package testcluster

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

const (
	// RequestLimit and StepLimit allow for several elections on a busy machine.
	RequestLimit, StepLimit = 20 * time.Second, 60 * time.Second
	// Poll is how often a condition is checked.
	Poll = 20 * time.Millisecond
)

// Cluster is nodes that a test may break. They are killed at its end, and it fails if one has panicked.
type Cluster struct {
	// HTTP has the address of each node's gateway.
	HTTP []string
	// Endpoints has each node's gRPC address.
	Endpoints []string
	// Only Deploy has one address for all gateways, and the environment of each user.
	Balancer string `json:"http_address"`
	Users    map[string]map[string]string

	commands io.Writer
	answers  *bufio.Scanner
}

// InCheckout returns the path of a file of the repository.
func InCheckout(path string) string {
	_, here, _, _ := runtime.Caller(0)
	return filepath.Join(here, "../../../../..", path)
}

// Program returns a program of the build that is tested, from where the launcher takes the node.
func Program(name string) string {
	if dir := os.Getenv("LOCKSTEP_BIN"); dir != "" {
		return filepath.Join(dir, name)
	}
	target := os.Getenv("CARGO_TARGET_DIR")
	if target == "" {
		target = filepath.Join(Must(os.UserHomeDir()), ".cache/lockstep/target")
	}
	return filepath.Join(target, "checked", name)
}

// Start starts nodes. A setting is written SHARDS=2.
func Start(t testing.TB, size int, settings ...string) *Cluster {
	return launch(t, "cluster.py", append([]string{fmt.Sprint(size)}, settings...))
}

// Deploy starts three nodes behind one address, with TLS. A user is written NAME=RIGHT,RIGHT.
func Deploy(t testing.TB, users ...string) *Cluster {
	return launch(t, "deployment.py", users)
}

func launch(t testing.TB, script string, arguments []string) *Cluster {
	launcher := exec.Command("python3", append([]string{InCheckout("clients/python/tests/" + script), t.TempDir()}, arguments...)...)
	var stderr strings.Builder
	launcher.Stderr = &stderr
	commands, answers := Must(launcher.StdinPipe()), bufio.NewScanner(Must(launcher.StdoutPipe()))
	if err := launcher.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		commands.Close()
		if err := launcher.Wait(); err != nil {
			t.Errorf("the launcher: %v: %s", err, &stderr)
		}
	})
	c := &Cluster{commands: commands, answers: answers}
	if !answers.Scan() || json.Unmarshal(answers.Bytes(), c) != nil {
		t.Fatal("the nodes did not start: run `make build ASSERTIONS=1`, or set LOCKSTEP_BIN")
	}
	return c
}

// Do has the launcher carry out a command, such as ("kill", 2).
func (c *Cluster) Do(t testing.TB, command ...any) {
	t.Helper()
	if _, err := fmt.Fprintln(c.commands, command...); err != nil || !c.answers.Scan() {
		t.Fatalf("the launcher ended at %v", command)
	}
}

// Until waits for a condition.
func Until(t testing.TB, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(StepLimit); !condition(); time.Sleep(Poll) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within %v", what, StepLimit)
		}
	}
}

// Must panics at an error.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
