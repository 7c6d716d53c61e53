package lockstep

import (
	"crypto/tls"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/testcluster"
)

func write(path, text string) string {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		panic(err)
	}
	return path
}

func TestEndpointsAreChecked(t *testing.T) {
	for endpoint, want := range map[string]string{
		"node-1": "http://node-1:7402", " [::1]:80 ": "http://[::1]:80", "[::1]": "http://[::1]:7402",
		"https://lb.example/": "https://lb.example",
		"":                    "", "a:0": "", "a:70000": "", "a:1/path": "", "u:p@a:1": "", "ftp://a": "", "a:1,b:2": "",
	} {
		if got, _ := (&Config{}).baseURL(endpoint); got != want {
			t.Errorf("%q: got %q, want %q", endpoint, got, want)
		}
	}
	node := []string{"node-1"}
	for _, config := range []Config{
		{},
		{Endpoints: []string{"http://node-1"}, TLS: &tls.Config{}},
		{Endpoints: node, Token: "secret\nline"},
		{Endpoints: node, Token: "secret", TokenFile: "file"},
		{Endpoints: node, TokenFile: filepath.Join(t.TempDir(), "absent")},
	} {
		if _, err := NewClient(config); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v", config, err)
		}
	}
}

func TestAFileWithoutAnEndIsRefused(t *testing.T) {
	empty := write(filepath.Join(t.TempDir(), "empty"), "")
	_, token := NewClient(Config{Endpoints: []string{"node-1"}, TokenFile: "/dev/zero"})
	_, authority := LoadTLS("/dev/zero", "", "")
	_, certificate := loadKeyPair("/dev/zero", empty)
	_, key := loadKeyPair(empty, "/dev/zero")
	for _, err := range []error{token, authority, certificate, key} {
		if err == nil || !strings.Contains(err.Error(), `"/dev/zero" is larger than the limit of 16 MiB`) {
			t.Errorf("got %v", err)
		}
	}
}

func TestHTTPEndpointsFollowFromThoseOfGRPC(t *testing.T) {
	t.Setenv("LOCKSTEP_HTTP_ENDPOINTS", "")
	t.Setenv("LOCKSTEP_CA", "")
	for grpc, want := range map[string]string{
		"":                     "http://127.0.0.1:7402",
		"demo.apps.svc:7400":   "http://demo.apps.svc:7402",
		"a, [::1]:7400,b:7410": "http://a:7402 http://[::1]:7402",
		"elsewhere:17400":      "http://127.0.0.1:7402",
	} {
		t.Setenv("LOCKSTEP_ENDPOINTS", grpc)
		client, err := NewClient(must(ConfigFromEnv()))
		if err != nil || strings.Join(client.gateway.urls, " ") != want {
			t.Errorf("%q does not give %q: %v", grpc, want, err)
		}
	}
}

func TestTLSTokensAndCertificates(t *testing.T) {
	ctx, pki, otherPKI := testContext(t), t.TempDir(), t.TempDir()
	ctl := func(args ...string) string {
		return string(must(exec.Command(testcluster.Program("lockstepctl"), args...).Output()))
	}
	ctl("certs", "init", pki)
	ctl("certs", "init", otherPKI)
	ctl("certs", "issue", pki, "--node", "node-1", "--address", "127.0.0.1")
	ctl("certs", "issue", pki, "--client", "ops")
	auth, ca := t.TempDir(), pki+"/ca.crt"
	write(auth+"/rights", "ops * admin *\norders lock use orders/*\n")
	token := ctl("token", "new", "orders", "--add-to", auth+"/tokens")
	node := startCluster(t, 1, "TLS_DIR="+pki+"/node-1", "AUTH_DIR="+auth)
	t.Setenv("LOCKSTEP_HTTP_ENDPOINTS", node.HTTP[0])
	t.Setenv("LOCKSTEP_CA", ca)

	tokenFile := write(pki+"/token", "orders.0000")
	t.Setenv("LOCKSTEP_TOKEN_FILE", tokenFile)
	config := must(ConfigFromEnv())
	client := must(NewClient(config))
	if _, err := client.NewSession(ctx, SessionOptions{}); reasonOf(err) != "UNAUTHENTICATED" {
		t.Fatalf("with a wrong token: %v", err)
	}
	write(tokenFile, "\ufeff"+token)
	session := newSession(t, client, 0)
	if err := must(session.Lock(ctx, "orders/42")).Release(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := session.Lock(ctx, "others/42"); reasonOf(err) != "PERMISSION_DENIED" {
		t.Fatalf("without the right: %v", err)
	}

	config.TLS, config.RequestTimeout = must(LoadTLS(otherPKI+"/ca.crt", "", "")), 2*time.Second
	if _, err := must(NewClient(config)).GetLock(ctx, "orders/42"); !errors.Is(err, ErrUnreachable) {
		t.Fatalf("with another CA: %v", err)
	}

	t.Setenv("LOCKSTEP_TOKEN_FILE", "")
	t.Setenv("LOCKSTEP_CERT", pki+"/ops/tls.crt")
	t.Setenv("LOCKSTEP_KEY", pki+"/ops/tls.key")
	must(newSession(t, must(NewClient(must(ConfigFromEnv()))), 0).Lock(ctx, "others/42"))
}

func TestTheProgramsOfTheManualRun(t *testing.T) {
	rights := "shop=lock use orders/*,lock use controller,lock use cron/report," +
		"queue use orders,cache use profiles,lock use cache-load/profiles/*"
	nodes, dir := testcluster.Deploy(t, rights), t.TempDir()
	for name, value := range nodes.Users["shop"] {
		t.Setenv(name, value)
	}
	manual := string(must(os.ReadFile("../../docs/use/go.md")))
	examples := regexp.MustCompile("(?s)```go run\n(.*?)```").FindAllStringSubmatch(manual, -1)
	if len(examples) == 0 {
		t.Fatal("no examples were found")
	}
	for _, example := range examples {
		if strings.Contains(example[1], "lockstepgrpc") {
			// That module's tests run it.
			continue
		}
		command := exec.CommandContext(testContext(t), "go", "run", write(dir+"/main.go", example[1]))
		command.Env = append(os.Environ(), "LOCKSTEP_HTTP_ENDPOINTS="+nodes.Balancer)
		if output, err := command.CombinedOutput(); err != nil || !regexp.MustCompile("token|shipping order|ADA, visit 1").Match(output) {
			t.Errorf("%v: %s", err, output)
		}
	}
}
