package lockstep

import (
	"context"
	"errors"
	"strings"
)

// named is a request about one queue, topic, schedule or namespace.
type named struct {
	Name     string `json:"name"`
	Settings any    `json:"settings,omitempty"`
}

// check refuses a call of a closed client, and texts that JSON would change.
func (c *Client) check(texts ...string) error {
	if err := c.background.err(); err != nil {
		return err
	}
	return checkText(texts...)
}

// administer makes a change that a late copy must not repeat. texts are those of the request.
func (c *Client) administer(ctx context.Context, method string, request any, texts ...string) error {
	if err := c.check(texts...); err != nil {
		return err
	}
	id, end := c.gateway.ids.next()
	defer end()
	return c.gateway.request(ctx, call{method: method, request: fixed(request), requestID: id})
}

// deleteNamed succeeds too if a retry finds the name gone, after an attempt whose answer was lost.
func (c *Client) deleteNamed(ctx context.Context, method, name string) error {
	err := c.administer(ctx, method, named{Name: name}, name)
	if errors.Is(err, ErrUnknownOutcome) && strings.HasSuffix(reasonOf(err), "_NOT_FOUND") {
		return nil
	}
	return err
}

// read asks for something of the queue, topic, schedule or namespace of this name.
func (c *Client) read(ctx context.Context, method, name string, request, answer any) error {
	if err := c.check(name); err != nil {
		return err
	}
	return c.gateway.request(ctx, call{method: method, request: fixed(request), answer: answer, onlyReads: true})
}

// textsOf returns the names and values of headers.
func textsOf(headers map[string]string) (texts []string) {
	for name, value := range headers {
		texts = append(texts, name, value)
	}
	return texts
}
