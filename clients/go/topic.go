package lockstep

import "context"

// Topic copies each message to the queues that subscribe to it.
type Topic struct {
	client *Client
	name   string
}

// TopicInfo describes a topic.
type TopicInfo struct {
	// Subscriptions are ordered by their queues' names.
	Subscriptions []Subscription
}

// Subscription connects a topic to a queue.
type Subscription struct {
	Queue string
	// Filter has the headers that a message needs, with exactly these values.
	Filter map[string]string
	// Maker is the user who subscribed last.
	Maker string
	// Suspended says that the maker has lost a right, so that the queue misses what is published.
	Suspended bool
}

// Topic names a topic. It makes no request.
func (c *Client) Topic(name string) *Topic {
	return &Topic{client: c, name: name}
}

// Create creates the topic. If it exists, it stays as it is.
func (t *Topic) Create(ctx context.Context) error {
	return t.client.administer(ctx, topicService+"CreateTopic", named{Name: t.name}, t.name)
}

// Delete deletes the topic and its subscriptions. The queues keep their messages.
func (t *Topic) Delete(ctx context.Context) error {
	return t.client.deleteNamed(ctx, topicService+"DeleteTopic", t.name)
}

// Describe returns the topic's subscriptions.
func (t *Topic) Describe(ctx context.Context) (TopicInfo, error) {
	var answer struct{ Topic TopicInfo }
	err := t.client.read(ctx, topicService+"GetTopic", t.name, named{Name: t.name}, &answer)
	return answer.Topic, err
}

// Subscribe has a queue get what is published from now on, or replaces its filter. The queue gets the messages that have
// all the headers in filter, which may be nil.
func (t *Topic) Subscribe(ctx context.Context, queue string, filter map[string]string) error {
	request := struct {
		destination
		Filter map[string]string `json:"filter,omitempty"`
	}{destination{Topic: t.name, Queue: queue}, filter}
	return t.client.administer(ctx, topicService+"Subscribe", request, append(textsOf(filter), t.name, queue)...)
}

// Unsubscribe ends a queue's subscription, if it has one.
func (t *Topic) Unsubscribe(ctx context.Context, queue string) error {
	return t.client.administer(ctx, topicService+"Unsubscribe", destination{Topic: t.name, Queue: queue}, t.name, queue)
}

// Producer returns a new producer, which confirms a message once every matching subscription has it. Keep it, share it
// between goroutines, and close it.
func (t *Topic) Producer() *Producer {
	return newProducer(t.client, topicService, destination{Topic: t.name})
}
