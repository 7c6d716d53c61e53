package lockstep

import (
	"bytes"
	"hash/crc32"
	"maps"
	"time"
)

// What the cluster takes. A message is checked before it joins others, since a node refuses their whole request for it.
const (
	maxMessageBytes = 1 << 20
	maxKeyBytes     = 256
	maxPriority     = 9
	longestDelay    = 365 * 24 * time.Hour
)

// What a message and a header count beside their own bytes. So a limit on bytes also keeps a request within the
// gateway's 100,000 values.
const messageOverhead, headerOverhead = 256, 16

// JSON writes a byte of text as up to six.
const longestEscape = 6

// Message is what a producer sends, and a consumer gets.
type Message struct {
	// Data has at most 1 MiB, with the headers.
	Data []byte `json:"data,omitempty"`
	// Key orders messages: those of one key are delivered in order, one at a time. At most 256 bytes of UTF-8.
	Key string `json:"key,omitzero"`
	// ID has the queue store a message once within its IDWindow, whoever publishes it. At most 256 bytes. Repeat it with
	// the same Key.
	ID string `json:"id,omitzero"`
	// Priority is 0 to 9, the highest first. The order of a key comes before it.
	Priority int `json:"priority,omitzero"`
	// Delay has it delivered so much later, at the earliest: up to a year.
	Delay time.Duration `json:"delayMs,omitzero"`
	// TTL drops it so long after the publish, unless a consumer has it: up to a year, and longer than Delay. 0 is never.
	TTL         time.Duration     `json:"ttlMs,omitzero"`
	Headers     map[string]string `json:"headers,omitempty"`
	ContentType string            `json:"contentType,omitzero"`
}

// wireMessage is a message on its way.
type wireMessage struct {
	Message
	Checksum *uint32 `json:"checksum"`
	// Number is the producer's, from 1.
	Number uint64 `json:"number,string"`
}

// seal checks a message, and returns a copy that the caller cannot change. size is what it counts in a request.
func (m Message) seal() (sealed wireMessage, size int, err error) {
	texts, textBytes := append(textsOf(m.Headers), m.Key, m.ID, m.ContentType), 0
	for _, text := range texts {
		textBytes += len(text)
	}
	switch own := len(m.Data) + textBytes - len(m.Key) - len(m.ID) - len(m.ContentType); {
	case own > maxMessageBytes:
		refusal := invalid("a message of %d bytes: at most %d are allowed", own, maxMessageBytes)
		refusal.Reason, err = "MESSAGE_TOO_LARGE", refusal
	case len(m.Key) > maxKeyBytes || len(m.ID) > maxKeyBytes:
		err = invalid("a message's Key and ID have at most %d bytes", maxKeyBytes)
	case m.Priority < 0 || m.Priority > maxPriority:
		err = invalid("a message's Priority is 0 to %d, not %d", maxPriority, m.Priority)
	case min(m.Delay, m.TTL) < 0 || max(m.Delay, m.TTL) > longestDelay:
		err = invalid("a message's Delay and TTL are 0 to a year")
	default:
		err = checkText(texts...)
	}
	if err != nil {
		return wireMessage{}, 0, err
	}
	m.Data, m.Headers = bytes.Clone(m.Data), maps.Clone(m.Headers)
	size = messageOverhead + len(m.Data) + longestEscape*textBytes + headerOverhead*len(m.Headers)
	return wireMessage{Message: m, Checksum: new(crc32.ChecksumIEEE(m.Data))}, size, nil
}

func (m wireMessage) isDamaged() bool {
	return m.Checksum != nil && *m.Checksum != crc32.ChecksumIEEE(m.Data)
}
