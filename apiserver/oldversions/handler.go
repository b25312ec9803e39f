package oldversions

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/endpoints/discovery"
	"k8s.io/apiserver/pkg/endpoints/handlers/negotiation"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/endpoints/responsewriter"
	"k8s.io/apiserver/pkg/warning"
	"sigs.k8s.io/yaml"
)

// Objects reads this peer's replica.
type Objects interface {
	// CatchUp returns when the replica has all writes that were acknowledged before the call.
	CatchUp(ctx context.Context) error
	// Get returns an object of a resource such as "apps/deployments", nil if there is none.
	Get(resource, namespace, name string) runtime.Object
}

// Convert converts the bodies of the requests that [Rename] has renamed, and of their responses, and
// serves the discovery documents of the old versions. It belongs behind authorization: it reads
// bodies, of at most maxBody bytes.
func Convert(next http.Handler, stored Objects, codecs runtime.NegotiatedSerializer, maxBody int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if gv, ok := findGroupVersion(r.URL.Path); ok {
			list := discovery.APIResourceListerFunc(func() []metav1.APIResource { return listResources(gv) })
			discovery.NewAPIVersionHandler(codecs, gv, list).ServeHTTP(w, r)
			return
		}
		a, ok := r.Context().Value(aliasKey{}).(alias)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}
		warning.AddWarning(r.Context(), "", fmt.Sprintf("%s %s is no longer served by Kubernetes, and is treated as %s here; use %[3]s %[2]s. "+
			"Both refer to the same object: deleting or pruning either deletes it", a.old, a.kind, a.present))
		audit.AddAuditAnnotation(r.Context(), "k8s.io/deprecated", "true")
		if err := a.upgradeRequest(r, stored, maxBody); err != nil {
			responsewriters.ErrorNegotiated(err, codecs, a.old, w, r)
			return
		}
		out := &downgradingWriter{ResponseWriter: w, alias: a}
		next.ServeHTTP(responsewriter.WrapForHTTP1Or2(out), r)
		out.writeRest()
	})
}

// upgradeRequest converts the body, and asks for a response in JSON.
func (a alias) upgradeRequest(r *http.Request, stored Objects, maxBody int64) error {
	var accepted []string
	for clause := range strings.SplitSeq(r.Header.Get("Accept"), ",") {
		if strings.HasPrefix(strings.TrimSpace(clause), runtime.ContentTypeJSON+";as=") { // a Table, or metadata alone
			accepted = append(accepted, clause)
		}
	}
	r.Header.Set("Accept", strings.Join(append(accepted, runtime.ContentTypeJSON), ","))
	r.Header.Del("Accept-Encoding")
	r.Header.Del("Upgrade") // a watch over WebSocket would pass the conversion by
	if r.Method != http.MethodPost && r.Method != http.MethodPut && r.Method != http.MethodPatch {
		return nil
	}
	media, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")) // the server refuses what is none
	if media == runtime.ContentTypeProtobuf {
		return negotiation.NewUnsupportedMediaTypeError([]string{runtime.ContentTypeJSON, runtime.ContentTypeYAML})
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBody+1))
	if err != nil {
		return apierrors.NewBadRequest("read the request: " + err.Error())
	}
	if int64(len(body)) > maxBody {
		return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("limit is %d", maxBody))
	}
	body = a.upgradeBody(body, media, func() object { return a.findSelector(r.Context(), stored) })
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return nil
}

// findSelector returns the selector of the object that the request names, nil if there is none.
func (a alias) findSelector(ctx context.Context, stored Objects) object {
	info, ok := request.RequestInfoFrom(ctx)
	if !ok || info.Name == "" || stored.CatchUp(ctx) != nil { // without a quorum the write fails, too
		return nil
	}
	obj := stored.Get(a.present.Group+"/"+a.resource, info.Namespace, info.Name)
	if obj == nil {
		return nil
	}
	o, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(obj) // it takes every type of the API
	return findObject(o, "spec", "selector")
}

// upgradeBody returns a body of the present version. One that is no object it returns as it is: a
// JSON patch, or what the server will refuse in its own words.
func (a alias) upgradeBody(body []byte, media string, findSelector func() object) []byte {
	text := body
	if strings.HasSuffix(media, "yaml") {
		var err error
		if text, err = yaml.YAMLToJSON(body); err != nil {
			return body
		}
	}
	isPatch := media == string(types.MergePatchType) || media == string(types.StrategicMergePatchType)
	if out, ok := editJSON(text, func(o object) { a.upgradeObject(o, isPatch, findSelector) }); ok {
		return out
	}
	return body
}

// editJSON returns text after edit; ok is false if it is no JSON object.
func editJSON(text []byte, edit func(object)) (_ []byte, ok bool) {
	var o object
	if json.Unmarshal(text, &o) != nil || o == nil {
		return nil, false
	}
	edit(o)
	out, err := json.Marshal(o)
	return out, err == nil
}

// downgradingWriter converts a response document by document, so that a watch goes on as a stream.
type downgradingWriter struct {
	http.ResponseWriter

	alias   alias
	pending []byte // the beginning of a document
}

// Unwrap implements responsewriter.UserProvidedDecorator.
func (w *downgradingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Write implements http.ResponseWriter. It keeps back what is no whole document yet; the server
// never writes the end of one and the beginning of the next at once.
func (w *downgradingWriter) Write(b []byte) (int, error) {
	w.pending = append(w.pending, b...)
	if !bytes.HasSuffix(w.pending, []byte("}\n")) {
		return len(b), nil
	}
	out, ok := editJSON(w.pending, w.alias.downgradeResponse)
	if !ok {
		return len(b), nil
	}
	w.pending = nil
	_, err := w.ResponseWriter.Write(append(out, '\n'))
	return len(b), err //nolint:wrapcheck // it is the caller's own writer
}

// writeRest writes what Write has kept back.
func (w *downgradingWriter) writeRest() {
	if out, ok := editJSON(w.pending, w.alias.downgradeResponse); ok {
		w.pending = append(out, '\n')
	}
	if len(w.pending) > 0 {
		_, _ = w.ResponseWriter.Write(w.pending) // the client has gone
	}
}
