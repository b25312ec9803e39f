package probe

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"skein.dev/skein/kubelet/cri"
)

// Execer runs a command in a container and returns its output and exit code. It
// ends the command after timeout and then returns a [cri.ErrTimeout]. Any other
// error means that the command did not run.
type Execer interface {
	Exec(ctx context.Context, containerID string, cmd []string, timeout time.Duration) (output []byte, exit int32, err error)
}

const maxProbeBody = 10 << 10 // bytes of a response that are read

// unknownResult is the error of a probe that never reached the container: the
// runtime did not respond, or the probe has no handler. It counts neither as a
// success nor as a failure, as upstream's result Unknown.
type unknownResult struct{ error }

// successWarning is the error of a probe that counts as a success and is worth an event, as
// upstream's result Warning.
type successWarning struct{ error }

// runProbe probes a container once; nil is a success.
func (s *Set) runProbe(ctx context.Context, t Target, p *corev1.Probe) error {
	timeout := secondsOrDefault(p.TimeoutSeconds, 1)
	switch {
	case p.Exec != nil:
		out, exit, err := s.cfg.Exec.Exec(ctx, t.ID, p.Exec.Command, timeout)
		switch {
		case errors.Is(err, cri.ErrTimeout):
			return err
		case err != nil:
			return unknownResult{err}
		case exit != 0:
			return errors.New(strings.TrimSpace(string(out)))
		}
		return nil
	case p.HTTPGet != nil:
		return sendHTTPGet(ctx, t.Container, t.IP, p.HTTPGet, timeout)
	case p.TCPSocket != nil:
		return TCP(ctx, t.Container, t.IP, p.TCPSocket, timeout)
	case p.GRPC != nil:
		return GRPC(ctx, t.IP, p.GRPC, timeout)
	default:
		return unknownResult{errors.New("probe has no handler")}
	}
}

// Port returns the number of a port that is given by number or by name.
func Port(c *corev1.Container, p intstr.IntOrString) (int, error) {
	n := p.IntValue()
	if p.Type == intstr.String {
		for _, cp := range c.Ports {
			if cp.Name == p.StrVal {
				n = int(cp.ContainerPort)
			}
		}
	}
	if n <= 0 || n > 65535 {
		return 0, unknownResult{fmt.Errorf("invalid port %s", p.String())}
	}
	return n, nil
}

// HTTP sends the request of an httpGet action; status codes from 200 to 399 are
// a success.
func HTTP(ctx context.Context, c *corev1.Container, ip string, a *corev1.HTTPGetAction, timeout time.Duration) error {
	err := sendHTTPGet(ctx, c, ip, a, timeout)
	if errors.As(err, new(successWarning)) {
		return nil
	}
	return err
}

// sendHTTPGet is HTTP, but returns a successWarning for a redirect to another host.
func sendHTTPGet(ctx context.Context, c *corev1.Container, ip string, a *corev1.HTTPGetAction, timeout time.Duration) error {
	port, err := Port(c, a.Port)
	if err != nil {
		return err
	}
	host := ip
	if a.Host != "" {
		host = a.Host
	}
	scheme := strings.ToLower(string(a.Scheme))
	if scheme == "" {
		scheme = "http"
	}
	u, err := url.Parse("/" + strings.TrimPrefix(a.Path, "/"))
	if err != nil {
		u = &url.URL{Path: a.Path}
	}
	u.Scheme, u.Host = scheme, net.JoinHostPort(host, strconv.Itoa(port))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return fmt.Errorf("create request: %w", err)
	}
	req.Header.Set("User-Agent", "kube-probe/1.37")
	req.Header.Set("Accept", "*/*")
	for _, h := range a.HTTPHeaders {
		if strings.EqualFold(h.Name, "Host") {
			req.Host = h.Value
			continue
		}
		req.Header.Add(h.Name, h.Value)
	}
	return sendRequest(req, timeout, host == ip)
}

// sendRequest sends an HTTP request and checks the status code. The error does
// not contain the response: the pod's author chooses host and headers, and
// could read responses that are not meant for them. Only what the pod itself says
// to a redirect is told, as upstream tells it.
func sendRequest(req *http.Request, timeout time.Duration, toPod bool) error {
	client := &http.Client{
		Timeout: timeout,
		Transport: &http.Transport{
			DisableKeepAlives: true, Proxy: nil,
			// The documentation of probes: certificates are not verified.
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		},
		CheckRedirect: func(next *http.Request, via []*http.Request) error {
			if next.URL.Hostname() != via[0].URL.Hostname() {
				return http.ErrUseLastResponse // upstream counts a redirect to another host as a success
			}
			if len(via) >= 10 {
				return errors.New("stopped after 10 redirects")
			}
			return nil
		},
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }() // only read
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxProbeBody))
	switch {
	case err != nil:
		return fmt.Errorf("read response: %w", err)
	case resp.StatusCode < http.StatusOK || resp.StatusCode >= http.StatusBadRequest:
		return fmt.Errorf("HTTP probe failed with statuscode: %d", resp.StatusCode)
	case resp.StatusCode < http.StatusMultipleChoices:
		return nil
	case toPod:
		return successWarning{fmt.Errorf("Probe terminated redirects, Response body: %s", body)} //nolint:staticcheck // upstream's words
	}
	return successWarning{errors.New("Probe terminated redirects")} //nolint:staticcheck // likewise
}

// TCP opens a connection and closes it again.
func TCP(ctx context.Context, c *corev1.Container, ip string, a *corev1.TCPSocketAction, timeout time.Duration) error {
	port, err := Port(c, a.Port)
	if err != nil {
		return err
	}
	host := ip
	if a.Host != "" {
		host = a.Host
	}
	d := net.Dialer{Timeout: timeout}
	conn, err := d.DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
	if err != nil {
		return err
	}
	return conn.Close()
}

// GRPC calls the gRPC health service.
func GRPC(ctx context.Context, ip string, a *corev1.GRPCAction, timeout time.Duration) error {
	conn, err := grpc.NewClient("passthrough:///"+net.JoinHostPort(ip, strconv.Itoa(int(a.Port))),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent("kube-probe/1.37"), grpc.WithNoProxy())
	if err != nil {
		return fmt.Errorf("open connection: %w", err)
	}
	defer func() { _ = conn.Close() }() // nothing was written
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req := &healthpb.HealthCheckRequest{}
	if a.Service != nil {
		req.Service = *a.Service
	}
	r, err := healthpb.NewHealthClient(conn).Check(ctx, req)
	switch status.Code(err) {
	case codes.OK:
	case codes.DeadlineExceeded:
		return fmt.Errorf("timeout: health rpc did not complete within %s", timeout)
	case codes.Unavailable:
		return fmt.Errorf("timeout: failed to connect service %q within %s: %w", conn.Target(), timeout, err)
	case codes.Unimplemented:
		return fmt.Errorf("error: this server does not implement the grpc health protocol (grpc.health.v1.Health): %s", status.Convert(err).Message())
	default:
		return fmt.Errorf("error: health rpc probe failed: %w", err)
	}
	if r.Status != healthpb.HealthCheckResponse_SERVING {
		return fmt.Errorf("service unhealthy (responded with %q)", r.Status)
	}
	return nil
}
