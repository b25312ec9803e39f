package query

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"

	"skein.dev/skein/monitor/store"
)

// Paths returns where the API is served; one that ends in a slash stands for all below it.
func Paths() []string {
	return []string{
		"/prometheus/", "/api/v1/query", "/api/v1/query_range", "/api/v1/query_exemplars", "/api/v1/series", "/api/v1/labels", "/api/v1/label/",
		"/api/v1/metadata", "/api/v1/targets", "/api/v1/rules", "/api/v1/alerts", "/api/v1/status/buildinfo", "/api/v1/status/config", "/api/v1/format_query",
	}
}

// Request is a call of the API by somebody who may see Namespace, or all if that is empty. Its
// form is parsed.
type Request struct {
	*http.Request
	Namespace string
}

// Reply is the answer to a call that has succeeded.
type Reply struct {
	Data            any
	Warnings, Infos []string
}

// Endpoint answers calls of one path.
type Endpoint func(context.Context, Request) (Reply, error)

// APIConfig says what [NewAPI] serves.
type APIConfig struct {
	Engine *Engine
	// Authorize returns why the sender may not see a namespace, or all if that is empty.
	Authorize func(r *http.Request, namespace string) error
	// More are endpoints beside those of queries, series and labels, by their path below /api/v1/.
	More map[string]Endpoint
}

// NewAPI returns Prometheus's HTTP API (https://prometheus.io/docs/prometheus/3.11/querying/api/)
// for all series at /api/v1/ and /prometheus/api/v1/, and for those of one namespace at
// /prometheus/namespaces/NAME/api/v1/.
func NewAPI(c APIConfig) http.Handler {
	e, mux := c.Engine, http.NewServeMux()
	serve := func(path string, endpoint Endpoint) {
		for _, prefix := range []string{"", "/prometheus", "/prometheus/namespaces/{namespace}"} {
			for _, method := range []string{http.MethodGet, http.MethodPost} {
				mux.HandleFunc(method+" "+prefix+"/api/v1/"+path, func(w http.ResponseWriter, r *http.Request) { c.serveCall(w, r, endpoint) })
			}
		}
	}
	serve("query", e.answerInstant)
	serve("query_range", e.answerRange)
	serve("format_query", answerFormat)
	serve("series", e.answerSeries)
	serve("labels", e.answerLabels)
	serve("label/{name}/values", e.answerLabels)
	serve("query_exemplars", func(context.Context, Request) (Reply, error) { return Reply{Data: []any{}}, nil })
	serve("status/buildinfo", func(context.Context, Request) (Reply, error) {
		return Reply{Data: map[string]string{"version": promQLVersion, "revision": "skein", "branch": "", "buildUser": "", "buildDate": "", "goVersion": ""}}, nil
	})
	for path, endpoint := range c.More {
		serve(path, endpoint)
	}
	return mux
}

// promQLVersion is the release of Prometheus whose engine go.mod names. Grafana chooses its calls by it.
const promQLVersion = "3.11.3"

func (c *APIConfig) serveCall(w http.ResponseWriter, r *http.Request, endpoint Endpoint) {
	w.Header().Set("Content-Type", "application/json")
	namespace := r.PathValue("namespace")
	if err := c.Authorize(r, namespace); err != nil {
		writeError(w, http.StatusForbidden, "forbidden", err)
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, 4*maxLength)
	if err := r.ParseForm(); err != nil {
		writeError(w, http.StatusBadRequest, "bad_data", err)
		return
	}
	err := c.Engine.runBounded(r.Context(), namespace, store.User, func(ctx context.Context) error {
		if r.Form.Has("timeout") {
			timeout, err := parseDuration(r.Form.Get("timeout"))
			if err != nil {
				return refuseParameter("timeout", err)
			}
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		reply, err := endpoint(ctx, Request{r, namespace})
		if err == nil { // within the turn, which stands for the reply's memory; a client that does not read loses it
			control := http.NewResponseController(w)
			_ = control.SetWriteDeadline(time.Now().Add(maxDuration))
			defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
			writeReply(w, reply)
		}
		return err
	})
	_, isBad := errors.AsType[badRequest](err)
	_, isLate := errors.AsType[promql.ErrQueryTimeout](err)
	switch {
	case err == nil:
	case isBad:
		writeError(w, http.StatusBadRequest, "bad_data", err)
	case isLate || errors.Is(err, context.DeadlineExceeded):
		writeError(w, http.StatusServiceUnavailable, "timeout", err)
	default:
		writeError(w, http.StatusUnprocessableEntity, "execution", err)
	}
}

func writeError(w http.ResponseWriter, status int, kind string, err error) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]string{"status": "error", "errorType": kind, "error": err.Error()}) // the client has gone
}

// writeReply writes a matrix series by series: as text it is several times as large.
func writeReply(w http.ResponseWriter, reply Reply) {
	out := bufio.NewWriter(w)
	encode := func(before string, v any) {
		text, err := json.Marshal(v)
		if err != nil { // a time that RFC 3339 cannot write
			text = []byte("null")
		}
		_, _ = out.WriteString(before)
		_, _ = out.Write(text)
	}
	switch data := reply.Data.(type) {
	case promql.Matrix:
		_, _ = out.WriteString(`{"status":"success","data":{"resultType":"matrix","result":[`)
		for i, series := range data {
			encode(strings.Repeat(",", min(i, 1)), series)
		}
		_, _ = out.WriteString("]}")
	case parser.Value:
		encode(`{"status":"success","data":`, map[string]any{"resultType": data.Type(), "result": data})
	default:
		encode(`{"status":"success","data":`, data)
	}
	if len(reply.Warnings) > 0 {
		encode(`,"warnings":`, reply.Warnings)
	}
	if len(reply.Infos) > 0 {
		encode(`,"infos":`, reply.Infos)
	}
	_, _ = out.WriteString("}\n")
	_ = out.Flush() // the client has gone
}

func newReply(data any, notes annotations.Annotations, expr string) Reply {
	warnings, infos := notes.AsStrings(expr, 200, 10)
	return Reply{data, warnings, infos}
}

func refuseParameter(name string, err error) error {
	return badRequest{fmt.Errorf("invalid parameter %q: %w", name, err)}
}
