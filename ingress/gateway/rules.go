package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"skein.dev/skein/ingress/route"
)

// ruleBuilder translates the rules of one route for one Gateway.
type ruleBuilder struct {
	*translator

	route    anyRoute
	gateway  *gateway
	attached bool // else only its references are checked

	unresolved *fault // of the first reference that does not resolve
	dropped    *fault // why the first rule that is left out is
}

// buildRules returns a rule for each match. A rule that asks for what is not carried out is left out.
func (b *ruleBuilder) buildRules() (out []*route.Rule) {
	for i, spec := range b.route.rules {
		rules, err := b.buildRule(spec)
		if err != nil {
			b.dropped = cmp.Or(b.dropped, newFault(gatewayv1.RouteReasonUnsupportedValue, "Dropped Rule %d: %v", i, err))
		}
		out = append(out, rules...)
	}
	return out
}

func (b *ruleBuilder) buildRule(spec gatewayv1.HTTPRouteRule) (out []*route.Rule, err error) {
	closed := slices.ContainsFunc(spec.Filters, isUnknownFilter) // it may be what keeps strangers out: no other rule gets its requests
	if !closed && (spec.Retry != nil || spec.SessionPersistence != nil) {
		return nil, errors.New("retry and sessionPersistence (experimental channel) are not supported")
	}
	obj := b.route.obj
	rule := route.Rule{
		Owner:    route.Owner{Kind: b.route.kind, NamespacedName: types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}, UID: obj.GetUID()},
		Backends: b.buildBackends(spec),
	}
	if closed {
		rule.Options.Access.Closed = "it has an unsupported filter"
	}
	if b.route.kind == kindGRPCRoute {
		rule.Options.Protocol = "GRPC"
	}
	if rule.Options.Deadline, err = readDeadline(spec.Timeouts); err != nil {
		return nil, err
	}
	if len(spec.Matches) == 0 {
		return []*route.Rule{&rule}, nil
	}
	for _, m := range spec.Matches {
		one := rule
		if one.Match, err = b.readMatch(m); err != nil {
			return nil, err
		}
		if p := one.Match.Path; (p.Exact || p.Pattern != nil) && slices.ContainsFunc(one.Backends, replacesPrefix) {
			return nil, errors.New("ReplacePrefixMatch needs a match of type PathPrefix")
		}
		out = append(out, &one)
	}
	return out, nil
}

func replacesPrefix(b route.Backend) bool {
	f := b.Filters
	return f.Path != nil && f.Path.PrefixOnly || f.Redirect != nil && f.Redirect.Path != nil && f.Redirect.Path.PrefixOnly
}

// readDeadline returns the shorter of both timeouts: a request goes to a backend once.
func readDeadline(t *gatewayv1.HTTPRouteTimeouts) (out time.Duration, err error) {
	if t == nil {
		return 0, nil
	}
	for _, text := range []*gatewayv1.Duration{t.Request, t.BackendRequest} {
		d, err := time.ParseDuration(valueOr(text, "0s"))
		if err != nil {
			return 0, fmt.Errorf("read timeout: %w", err)
		}
		if d > 0 && (out == 0 || d < out) {
			out = d
		}
	}
	return out, nil
}

func (b *ruleBuilder) readMatch(m gatewayv1.HTTPRouteMatch) (out route.Match, err error) {
	out.Method = valueOr(m.Method, "")
	if m.Path != nil {
		if out.Path, err = b.readPath(*m.Path); err != nil {
			return out, err
		}
	}
	for _, h := range m.Headers {
		if out.Headers, err = b.addField(out.Headers, http.CanonicalHeaderKey(string(h.Name)), valueOr(h.Type, "Exact"), h.Value); err != nil {
			return out, err
		}
	}
	for _, q := range m.QueryParams {
		if out.Query, err = b.addField(out.Query, string(q.Name), valueOr(q.Type, "Exact"), q.Value); err != nil {
			return out, err
		}
	}
	return out, nil
}

func (b *ruleBuilder) readPath(m gatewayv1.HTTPPathMatch) (out route.Path, err error) {
	value := valueOr(m.Value, "/")
	kind := gatewayv1.PathMatchType(valueOr(m.Type, string(gatewayv1.PathMatchPathPrefix)))
	if kind == gatewayv1.PathMatchRegularExpression {
		out.Text = value
		out.Pattern, err = b.compileWhole(value)
		return out, err
	}
	if value, err = url.PathUnescape(value); err != nil {
		return out, fmt.Errorf("read path: %w", err)
	}
	switch kind {
	case gatewayv1.PathMatchExact:
		return route.Path{Text: value, Exact: true}, nil
	case gatewayv1.PathMatchPathPrefix:
		return route.Path{Text: strings.TrimSuffix(value, "/")}, nil
	default:
		return out, fmt.Errorf("paths of type %s are not supported", kind)
	}
}

// addField adds the match of a header or a query parameter, unless all has one of that name.
func (b *ruleBuilder) addField(all []route.Field, name, kind, value string) (_ []route.Field, err error) {
	f := route.Field{Name: name, Value: value}
	switch {
	case slices.ContainsFunc(all, func(f route.Field) bool { return f.Name == name }):
		return all, nil
	case kind == string(gatewayv1.HeaderMatchRegularExpression):
		f.Pattern, err = b.compileWhole(value)
	case kind != string(gatewayv1.HeaderMatchExact):
		err = fmt.Errorf("matches of type %s are not supported", kind)
	}
	return append(all, f), err
}

// compileWhole compiles a regular expression that is to match all of a text.
func (b *ruleBuilder) compileWhole(expression string) (*regexp.Regexp, error) {
	re, err := b.route.patterns.Compile("^(?:" + expression + ")$")
	if err != nil {
		return nil, fmt.Errorf("%.100q %w", expression, err)
	}
	return re, nil
}

// compareRules orders the rules of a host name by the precedence of the API. Regular expressions,
// whose place it leaves open, come between exact paths and prefixes.
func compareRules(a, b *route.Rule) int {
	x, y := rankRule(a), rankRule(b)
	return slices.Compare(y[:], x[:])
}

func rankRule(r *route.Rule) [5]int {
	m := r.Match
	kind, length := 0, len(m.Path.Text)
	switch {
	case m.Path.Exact:
		kind = 2
	case r.Owner.Kind == kindGRPCRoute && strings.HasPrefix(m.Path.Text, anyService):
		length = 1 // after the rules that name a service, before those that name nothing
	case m.Path.Pattern != nil:
		kind = 1
	}
	return [5]int{kind, length, min(len(m.Method), 1), len(m.Headers), len(m.Query)}
}
