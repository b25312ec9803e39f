package forward

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	logspb "go.opentelemetry.io/proto/otlp/logs/v1"
	resourcepb "go.opentelemetry.io/proto/otlp/resource/v1"
	"golang.org/x/net/http/httpguts"
	"google.golang.org/protobuf/proto"

	"skein.dev/skein/internal/userfile"
	"skein.dev/skein/logs/record"
)

// otlpSender posts lines as OTLP/HTTP has it, in binary protobuf. It follows no redirect, which
// would take the headers along.
type otlpSender struct {
	url, headersFile string
	transport        *http.Transport
}

func newOTLPSender(u *url.URL, secure *tls.Config, headersFile string) *otlpSender {
	if u.Path == "" || u.Path == "/" {
		u.Path = "/v1/logs"
	}
	return &otlpSender{
		url: u.String(), headersFile: headersFile,
		transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, IdleConnTimeout: time.Minute},
	}
}

func readHeaders(path string) (http.Header, error) {
	headers := http.Header{}
	if path == "" {
		return headers, nil
	}
	text, err := userfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("logs-forward-headers-file: %w", err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		name, value, ok := strings.Cut(line, ":")
		if !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("logs-forward-headers-file %s, line %d: want Name: value", path, i+1) // not the line: it is a secret
		}
		headers.Add(name, strings.TrimSpace(value))
	}
	return headers, nil
}

func (s *otlpSender) sendLines(ctx context.Context, lines []record.Line) error {
	body, err := proto.Marshal(convertLines(lines))
	if err != nil {
		return rejection{lines: len(lines), reason: "otlp: " + err.Error()}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("otlp: %w", err)
	}
	if req.Header, err = readHeaders(s.headersFile); err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-protobuf")
	resp, err := s.transport.RoundTrip(req)
	if err != nil {
		return fmt.Errorf("otlp: %w", err)
	}
	defer func() { _ = resp.Body.Close() }()                   // only read
	answer, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // without it the status decides
	return judgeAnswer(resp, answer, len(lines), time.Now())
}

func (s *otlpSender) closeConnections() { s.transport.CloseIdleConnections() }

// convertLines returns lines with the attributes of OpenTelemetry's semantic conventions. LogsData
// has the encoding of an ExportLogsServiceRequest, whose package would bring gRPC's gateway.
func convertLines(lines []record.Line) *logspb.LogsData {
	data, scopes := &logspb.LogsData{}, map[*record.Stream]*logspb.ScopeLogs{}
	for _, l := range lines {
		s := l.Stream
		if scopes[s] == nil {
			fields := map[string]string{
				"service.name": s.Container, "k8s.namespace.name": s.Namespace, "k8s.pod.name": s.Pod, "k8s.container.name": s.Container,
				"k8s.node.name": s.Node, "skein.source": string(s.Source),
			}
			for name, value := range s.PodLabels() {
				fields["k8s.pod.label."+name] = value
			}
			scopes[s] = &logspb.ScopeLogs{}
			data.ResourceLogs = append(data.ResourceLogs, &logspb.ResourceLogs{
				Resource: &resourcepb.Resource{Attributes: convertFields(fields)}, ScopeLogs: []*logspb.ScopeLogs{scopes[s]},
			})
		}
		scopes[s].LogRecords = append(scopes[s].LogRecords, &logspb.LogRecord{
			TimeUnixNano: uint64(l.Time), Body: convertText(string(l.Text)), Attributes: convertFields(map[string]string{"log.iostream": s.Output}),
		})
	}
	return data
}

func convertFields(fields map[string]string) []*commonpb.KeyValue {
	var attributes []*commonpb.KeyValue
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if fields[name] != "" {
			attributes = append(attributes, &commonpb.KeyValue{Key: name, Value: convertText(fields[name])})
		}
	}
	return attributes
}

func convertText(text string) *commonpb.AnyValue {
	return &commonpb.AnyValue{Value: &commonpb.AnyValue_StringValue{StringValue: strings.ToValidUTF8(text, "\uFFFD")}}
}
