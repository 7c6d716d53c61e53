package lockstep

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const (
	defaultPort           = "7402"
	defaultGRPCPort       = "7400"
	defaultRequestTimeout = 10 * time.Second
	// maxFileBytes bounds the files of certificates, keys and tokens, as in lockstepctl.
	maxFileBytes = 16 << 20
)

// Config says how to reach a cluster.
type Config struct {
	// Endpoints are the nodes' HTTP addresses, as host:port or as URLs; the default port is 7402. The client learns no
	// others, so name all nodes, or a load balancer.
	Endpoints []string
	// TLS turns on HTTPS. It has the cluster's CA and, for mutual TLS, the client's certificate: see LoadTLS.
	TLS *tls.Config
	// Token is a bearer token.
	Token string
	// TokenFile names a file with a bearer token. It is read for each request, so the token can be rotated.
	TokenFile string
	// RequestTimeout limits one request with all its retries; 0 means 10 s. A wait for a lock gets it in addition.
	RequestTimeout time.Duration
	// Logf gets the failures that no call returns, such as an outage that Lead waits out; nil means log.Printf.
	Logf func(format string, args ...any)
	// Transport is nil for the HTTP gateway. With lockstepgrpc.Transport the client speaks gRPC, and Endpoints are the
	// nodes' client addresses, whose default port is 7400.
	Transport transport.Transport
	// Tracer, if set, continues your program's traces in the nodes, and from producers to handlers.
	Tracer Tracer
}

// ConfigFromEnv reads LOCKSTEP_HTTP_ENDPOINTS (separated by commas), and lockstepctl's LOCKSTEP_CA, LOCKSTEP_CERT,
// LOCKSTEP_KEY and LOCKSTEP_TOKEN_FILE. Without the first it takes port 7402 of the hosts that LOCKSTEP_ENDPOINTS names
// with port 7400, and if there are none, 127.0.0.1:7402.
func ConfigFromEnv() (Config, error) {
	env := func(name string) string { return strings.TrimSpace(os.Getenv("LOCKSTEP_" + name)) }
	config := Config{TokenFile: env("TOKEN_FILE")}
	config.Endpoints = splitList(env("HTTP_ENDPOINTS"))
	if len(config.Endpoints) == 0 {
		config.Endpoints = httpEndpoints(splitList(env("ENDPOINTS")))
	}
	if env("CA") == "" && env("CERT") == "" {
		return config, nil
	}
	key := env("KEY")
	// Under `lockstepctl queue consume --exec`, that is the key of the message.
	if key == "" || key == env("MESSAGE_KEY") {
		key = env("CERT_KEY")
	}
	if env("CERT") == "" {
		key = ""
	}
	var err error
	config.TLS, err = LoadTLS(env("CA"), env("CERT"), key)
	return config, err
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// httpEndpoints derives HTTP endpoints from gRPC ones. Those with an unusual port are left out: port 7402 of their host
// could belong to another cluster.
func httpEndpoints(grpc []string) (endpoints []string) {
	for _, endpoint := range grpc {
		host := strings.TrimSuffix(strings.TrimSuffix(strings.TrimPrefix(endpoint, "http://"), "/"), ":"+defaultGRPCPort)
		if !strings.Contains(host, ":") || strings.HasSuffix(host, "]") {
			endpoints = append(endpoints, host)
		}
	}
	if len(endpoints) == 0 {
		return []string{"127.0.0.1"}
	}
	return endpoints
}

// LoadTLS makes a TLS configuration of PEM files. certFile and keyFile may both be empty; otherwise they are read for
// each new connection, so the certificate can be renewed.
func LoadTLS(caFile, certFile, keyFile string) (*tls.Config, error) {
	pem, err := readFile(caFile)
	if err != nil {
		return nil, fmt.Errorf("lockstep: cannot read the cluster's CA: %w", err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	if !config.RootCAs.AppendCertsFromPEM([]byte(withoutBOM(pem))) {
		return nil, fmt.Errorf("lockstep: %s has no certificate in PEM", caFile)
	}
	if certFile == "" && keyFile == "" {
		return config, nil
	}
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := loadKeyPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("lockstep: cannot load the client's certificate and key: %w", err)
		}
		return &pair, nil
	}
	if _, err := config.GetClientCertificate(nil); err != nil {
		return nil, err
	}
	return config, nil
}

func loadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	certificate, err := readFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(certificate, key)
}

// readFile is os.ReadFile with a limit, which also holds for a pipe or a device.
func readFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	if len(data) > maxFileBytes {
		return nil, fmt.Errorf("%q is larger than the limit of %d MiB: check that it is the right file", path, maxFileBytes>>20)
	}
	return data, err
}

// token returns the bearer token, or "" if there is none. No error shows it.
func (c *Config) token() (string, error) {
	token, source := strings.TrimSpace(c.Token), "Token"
	switch {
	case c.Token != "" && c.TokenFile != "":
		return "", errors.New("lockstep: set either Token or TokenFile, not both")
	case c.TokenFile != "":
		text, err := readFile(c.TokenFile)
		if err != nil {
			return "", fmt.Errorf("lockstep: cannot read the token: %w", err)
		}
		token, source = strings.TrimSpace(withoutBOM(text)), c.TokenFile
	case c.Token == "":
		return "", nil
	}
	if token == "" || strings.IndexFunc(token, func(r rune) bool { return r < ' ' || r > '~' }) >= 0 {
		return "", fmt.Errorf("lockstep: %s must have one token, and nothing else", source)
	}
	return token, nil
}

// baseURL returns an endpoint as scheme://host:port.
func (c *Config) baseURL(endpoint string) (string, error) {
	text := strings.TrimSuffix(strings.TrimSpace(endpoint), "/")
	hasScheme := strings.Contains(text, "://")
	if !hasScheme && c.TLS != nil {
		text = "https://" + text
	} else if !hasScheme {
		text = "http://" + text
	}
	port := defaultPort
	if c.Transport != nil {
		port = c.Transport.DefaultPort()
	}
	parsed, err := url.Parse(text)
	if err != nil || parsed.Hostname() == "" || parsed.Scheme+"://"+parsed.Host != text ||
		strings.ContainsAny(parsed.Host, ",;") || parsed.Scheme != "http" && parsed.Scheme != "https" || !isPortOrEmpty(parsed.Port()) {
		return "", fmt.Errorf("lockstep: endpoint %q is not an address: write host:port, such as 10.0.0.7:%s", endpoint, port)
	}
	if parsed.Scheme == "http" && c.TLS != nil {
		return "", fmt.Errorf("lockstep: endpoint %q is plain text although TLS is configured: use https", endpoint)
	}
	if !hasScheme && parsed.Port() == "" {
		parsed.Host = net.JoinHostPort(parsed.Hostname(), port)
	}
	return parsed.String(), nil
}

func isPortOrEmpty(text string) bool {
	port, err := strconv.ParseUint(text, 10, 16)
	return text == "" || err == nil && port != 0
}

// withoutBOM drops the byte order marks that editors on Windows add.
func withoutBOM(text []byte) string {
	return strings.ReplaceAll(string(text), "\ufeff", "")
}
