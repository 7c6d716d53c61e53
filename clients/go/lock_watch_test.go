package lockstep

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/lockstep-dev/lockstep/clients/go/internal/transport"
)

// script is a transport whose streams give prepared answers: each is a body or an error.
type script struct {
	transport.Link
	streams [][]any
	asked   []string
}

func (s *script) Retire(time.Duration) {}

type scripted struct{ *script }

func (scripted) DefaultPort() string                         { return "1" }
func (s scripted) Link(*url.URL, *tls.Config) transport.Link { return s.script }

func (s *script) Stream(_ context.Context, request *transport.Request) (func() ([]byte, error), error) {
	answers := s.streams[len(s.asked)]
	s.asked = append(s.asked, string(request.Body))
	return func() ([]byte, error) {
		answer := answers[0]
		answers = answers[1:]
		if err, ok := answer.(error); ok {
			return nil, err
		}
		return []byte(answer.(string)), nil
	}, nil
}

func TestAWatchSaysWhenItCannotGoOnWhereItWas(t *testing.T) {
	message := func(revision int, kind, name string) string {
		return fmt.Sprintf(`{"shard":3,"clusterId":"c","revision":"%d","changes":[{"revision":"%[1]d","kind":"CHANGE_KIND_%s","name":%q}]}`,
			revision, kind, name)
	}
	node := &script{streams: [][]any{
		{message(0, "PRESENT", "torn"), io.EOF},
		{message(0, "PRESENT", "torn")},
		{message(0, "PRESENT", "a"), message(5, "PRESENT", "b"), message(6, "RELEASED", "a"), io.EOF},
		{message(6, "RELEASED", "a"), message(7, "ACQUIRED", "c"), &transport.Refusal{Code: 11, Reason: "WATCH_COMPACTED"}},
		{message(9, "PRESENT", "d"), &transport.Refusal{Code: 7, Reason: "PERMISSION_DENIED"}},
	}}
	client := must(NewClient(Config{Endpoints: []string{"script"}, Transport: scripted{node}}))
	var events []string
	for change, err := range client.WatchPrefix(testContext(t), "") {
		events = append(events, strings.TrimSpace(fmt.Sprint(change.Kind, " ", change.Name, reasonOf(err))))
	}
	equal(t, "the events", strings.Join(events, ", "),
		"present torn, reset, present a, present b, released a, acquired c, reset, present d, PERMISSION_DENIED")
	for at, request := range node.asked {
		equal(t, request, strings.Contains(request, `[{"shard":3,"revision":"6","clusterId":"c"}]`), at == 3)
	}
}

func TestAWatchOverTheGatewayNamesTheRemedy(t *testing.T) {
	var last error
	for _, last = range must(NewClient(Config{Endpoints: []string{"127.0.0.1"}})).Watch(testContext(t), "a") {
	}
	if reasonOf(last) != "NOT_OFFERED" || !strings.Contains(last.Error(), "lockstepgrpc") {
		t.Errorf("got %v", last)
	}
}
