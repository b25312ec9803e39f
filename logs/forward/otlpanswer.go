package forward

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// judgeAnswer returns what the answer to so many lines means, by the section "OTLP/HTTP Response" of
// OTLP's specification. Unlike that it has a wrong token or path tried again: somebody will mend it.
func judgeAnswer(resp *http.Response, body []byte, lines int, now time.Time) error {
	isProtobuf := strings.HasPrefix(resp.Header.Get("Content-Type"), "application/x-protobuf")
	if resp.StatusCode/100 == 2 && len(body) > 0 && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
		return errors.New("otlp: the response is a web page, such as a login form: check the URL and the headers")
	}
	if resp.StatusCode/100 == 2 {
		partial, _ := findField(body, 1) // ExportLogsServiceResponse.partial_success
		_, rejected := findField(partial, 1)
		if !isProtobuf || rejected == 0 {
			return nil
		}
		reason, _ := findField(partial, 2)
		return rejection{lines: int(min(rejected, uint64(lines))), reason: fmt.Sprintf("otlp: partial success: %.256q", reason)}
	}
	if message, _ := findField(body, 2); isProtobuf && len(message) > 0 { // of a google.rpc.Status
		body = message
	}
	err := fmt.Errorf("otlp: %s: %.256q", resp.Status, body)
	if isTooLarge := resp.StatusCode == http.StatusRequestEntityTooLarge; isTooLarge || resp.StatusCode == http.StatusBadRequest {
		return rejection{lines: lines, isTooLarge: isTooLarge, reason: err.Error()}
	}
	return throttling{err, parseRetryAfter(resp.Header.Get("Retry-After"), now)}
}

// parseRetryAfter reads seconds or a date (RFC 9110, 10.2.3), and returns 0 for anything else.
func parseRetryAfter(text string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 64); err == nil {
		return time.Duration(min(seconds, uint64(maxAskedPause/time.Second))) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return min(at.Sub(now), maxAskedPause)
	}
	return 0
}

// findField returns the last value of a field in a protobuf message, as bytes or as a number. What is
// malformed is missing.
func findField(message []byte, wanted protowire.Number) (data []byte, number uint64) {
	for len(message) > 0 {
		field, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			break
		}
		_, _, tag := protowire.ConsumeTag(message)
		switch {
		case field == wanted && kind == protowire.BytesType:
			data, _ = protowire.ConsumeBytes(message[tag:])
		case field == wanted && kind == protowire.VarintType:
			number, _ = protowire.ConsumeVarint(message[tag:])
		}
		message = message[size:]
	}
	return data, number
}
