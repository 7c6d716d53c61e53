// Package lockstepgrpc has the Lockstep client speak gRPC to the nodes' client ports, instead of JSON to their HTTP ports.
// That makes locks and the cache faster, and adds watches. The client's API stays the same:
//
//	config, err := lockstepgrpc.ConfigFromEnv()
//	client, err := lockstep.NewClient(config)
package lockstepgrpc

import (
	"cmp"
	"crypto/tls"
	"net"
	"net/url"
	"os"
	"strings"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	lockstep "github.com/lockstep-dev/lockstep/clients/go"
	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

const defaultPort = "7400"

// Transport is gRPC, for [lockstep.Config.Transport].
var Transport transport.Transport = protocol{}

// ConfigFromEnv is [lockstep.ConfigFromEnv] for gRPC. The endpoints are those in LOCKSTEP_ENDPOINTS, separated by commas,
// or else 127.0.0.1:7400.
func ConfigFromEnv() (lockstep.Config, error) {
	config, err := lockstep.ConfigFromEnv()
	config.Transport = Transport
	config.Endpoints = strings.Fields(strings.ReplaceAll(os.Getenv("LOCKSTEP_ENDPOINTS"), ",", " "))
	if len(config.Endpoints) == 0 {
		config.Endpoints = []string{"127.0.0.1"}
	}
	return config, err
}

type protocol struct{}

func (protocol) DefaultPort() string {
	return defaultPort
}

func (protocol) Link(endpoint *url.URL, config *tls.Config) transport.Link {
	security, port := insecure.NewCredentials(), "80"
	if endpoint.Scheme == "https" {
		security, port = credentials.NewTLS(config), "443"
	}
	return &link{address: net.JoinHostPort(endpoint.Hostname(), cmp.Or(endpoint.Port(), port)), security: security}
}
