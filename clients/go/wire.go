package lockstep

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"
)

const (
	// What the gateway takes in one request.
	maxRequestBytes = 3 << 20
	// Above the largest answer: 17 MiB of values, in Base64.
	maxAnswerBytes = 32 << 20
)

// wireFormat is protobuf's JSON, in which the API counts every span in milliseconds.
var wireFormat = json.JoinOptions(
	jsonv1.DefaultOptionsV1(),
	json.WithMarshalers(json.JoinMarshalers(
		json.MarshalToFunc(func(out *jsontext.Encoder, span time.Duration) error {
			return writeUnsigned(out, span, millis(span))
		}),
		json.MarshalToFunc(func(out *jsontext.Encoder, count int) error { return writeUnsigned(out, count, int64(count)) }),
		json.MarshalToFunc(func(out *jsontext.Encoder, count int64) error { return writeUnsigned(out, count, count) }),
	)),
	json.WithUnmarshalers(json.UnmarshalFromFunc(func(in *jsontext.Decoder, span *time.Duration) error {
		token, err := in.ReadToken()
		if err != nil {
			return err
		}
		count, err := strconv.ParseInt(token.String(), 10, 64)
		*span = time.Duration(count) * time.Millisecond
		return err
	})),
)

func writeUnsigned[T ~int | ~int64](out *jsontext.Encoder, given T, wire int64) error {
	if given < 0 {
		return invalid("%s must not be negative, and is %v", out.StackPointer().LastToken(), given)
	}
	return out.WriteToken(jsontext.Int(wire))
}

// encode refuses a request that is too large. A node would close the connection, which looks like an outage.
func encode(request any) ([]byte, error) {
	body, err := json.Marshal(request, wireFormat)
	if refusal, ok := errors.AsType[*Error](err); ok {
		return nil, refusal
	} else if err == nil && len(body) > maxRequestBytes {
		return nil, invalid("a request of %d bytes in JSON and Base64: the gateway takes %d; send less", len(body), maxRequestBytes)
	}
	return body, err
}

func decode(body []byte, answer any) error {
	return json.Unmarshal(body, answer, wireFormat)
}

// invalid is the refusal that a node would give.
func invalid(format string, args ...any) *Error {
	message := fmt.Sprintf(format, args...)
	return &Error{Code: "invalid_argument", Reason: "INVALID_ARGUMENT", Message: message, status: http.StatusBadRequest}
}
