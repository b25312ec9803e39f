package logs

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/logs/query"
)

// findGrants returns what the user may read of what q asks for. Who names a namespace or audit
// lines and may read nothing of it is refused; all others see what they may.
func (s *Searcher) findGrants(ctx context.Context, who user.Info, q query.Query) (map[logsearch.Source]query.Grant, error) {
	// The namespaces come before the rights: those in a new namespace must not open an earlier one.
	var namespaces []*corev1.Namespace
	if q.Namespace == "" {
		namespaces, _ = s.cfg.Namespaces.List(labels.Everything()) // from memory
	} else if one, err := s.cfg.Namespaces.Get(q.Namespace); err == nil {
		namespaces = append(namespaces, one)
	}
	grants := map[logsearch.Source]query.Grant{}
	for _, source := range logsearch.ListSources() {
		if q.Source != "" && q.Source != source || source == logsearch.Audit && q.Namespace != "" && q.Source == "" {
			continue
		}
		if s.cfg.Allow(ctx, listRights(who, source, "", q.Pod)...) == nil {
			grants[source] = query.Grant{All: true}
			continue
		}
		allowed := map[string]string{}
		for _, namespace := range namespaces {
			if source != logsearch.Audit && ctx.Err() == nil && s.cfg.Allow(ctx, listRights(who, source, namespace.Name, q.Pod)...) == nil {
				allowed[namespace.Name] = string(namespace.UID)
			}
		}
		if len(allowed) > 0 {
			grants[source] = query.Grant{Namespaces: allowed}
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil, query.Refusal{Status: http.StatusGatewayTimeout, Reason: ctx.Err().Error()}
	case len(grants) > 0 || q.Namespace == "" && q.Source != logsearch.Audit:
		return grants, nil
	}
	var right string
	switch q.Source {
	case logsearch.Audit:
		right = "get " + logsearch.AuditPath
	case logsearch.Event:
		right = fmt.Sprintf("list events in the namespace %q", q.Namespace)
	default:
		right = fmt.Sprintf("get pods/log in the namespace %q", q.Namespace)
	}
	return nil, query.Refusal{Status: http.StatusForbidden, Reason: fmt.Sprintf("user %q may not %s", who.GetName(), right)}
}

// listRights returns the rights of which one opens the lines of a source in a namespace, or in
// all. A right to one pod's log counts for a search that names this pod.
func listRights(who user.Info, source logsearch.Source, namespace, pod string) []authorizer.Attributes {
	right := authorizer.AttributesRecord{User: who, ResourceRequest: true, APIVersion: "v1", Namespace: namespace}
	switch source {
	case logsearch.Container:
		right.Verb, right.Resource, right.Subresource = "get", "pods", "log"
		if !strings.HasSuffix(pod, "*") {
			right.Name = pod
		}
		return []authorizer.Attributes{right}
	case logsearch.Event:
		right.Verb, right.Resource = "list", "events"
		other := right
		other.APIGroup = "events.k8s.io"
		return []authorizer.Attributes{right, other}
	default:
		return []authorizer.Attributes{authorizer.AttributesRecord{User: who, Verb: "get", Path: logsearch.AuditPath}}
	}
}
