package rules

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// webhook is where JSON is posted to. Its errors do not have the URL, which is often the secret.
type webhook struct {
	URL     string            `json:"url"`
	Headers map[string]string `json:"headers"`
}

// errBadMessage says that a receiver refuses this message, and may take others.
var errBadMessage = errors.New("it returned status 400")

// postJSON follows no redirect. below is appended to the URL's path.
func (w *webhook) postJSON(ctx context.Context, payload any, below ...string) error {
	body, _ := json.Marshal(payload) // of texts and times
	at, err := w.URL, error(nil)
	if len(below) > 0 {
		at, err = url.JoinPath(at, below...)
	}
	req, bad := http.NewRequestWithContext(ctx, http.MethodPost, at, bytes.NewReader(body))
	if err != nil || bad != nil {
		return errors.New("its url is invalid")
	}
	req.Header.Set("Content-Type", "application/json")
	if password, ok := req.URL.User.Password(); ok {
		req.SetBasicAuth(req.URL.User.Username(), password)
	}
	for name, value := range w.Headers {
		req.Header.Set(name, value)
	}
	resp, err := (&http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	_ = resp.Body.Close() // not read
	switch {
	case resp.StatusCode == http.StatusBadRequest:
		return errBadMessage
	case resp.StatusCode/100 != 2:
		return fmt.Errorf("it returned status %d", resp.StatusCode)
	}
	return nil
}

// postableAlert is that of Alertmanager's API v2.
type postableAlert struct {
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations,omitempty"`
	StartsAt    time.Time         `json:"startsAt"`
	EndsAt      time.Time         `json:"endsAt"`
}

// postAlerts sends alerts to an Alertmanager, which ends those that fire at validUntil unless it
// hears of them again.
func (w *webhook) postAlerts(ctx context.Context, all []*alert, validUntil time.Time) error {
	var list []postableAlert
	for _, a := range all {
		one := postableAlert{Labels: a.labels.Map(), Annotations: a.annotations, StartsAt: a.firedAt, EndsAt: a.resolvedAt}
		if a.isFiring() {
			one.EndsAt = validUntil
		}
		list = append(list, one)
	}
	return w.postJSON(ctx, list, "api", "v2", "alerts")
}
