package route

import (
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	networkingv1 "k8s.io/api/networking/v1"
)

// readBool reads a value as ingress-nginx does, so also "True" and "1".
func readBool(text string) (value, ok bool) {
	value, err := strconv.ParseBool(strings.TrimSpace(text))
	return value, err == nil
}

// readText returns the value of an annotation for ingress-nginx, which ignores spaces around it.
func readText(i *networkingv1.Ingress, name string) string {
	return strings.TrimSpace(i.Annotations[annotationPrefix+name])
}

// readFlag returns the value of an annotation for ingress-nginx, or otherwise if that is no boolean.
func readFlag(i *networkingv1.Ingress, name string, otherwise bool) bool {
	if value, ok := readBool(i.Annotations[annotationPrefix+name]); ok {
		return value
	}
	return otherwise
}

// isUnderstood reports whether an annotation that is carried out has a value that can be.
func isUnderstood(name, value string) bool {
	switch value = strings.TrimSpace(value); name {
	case "rewrite-target", "x-forwarded-prefix", "upstream-vhost", "permanent-redirect", "temporal-redirect":
		return canExpand(value)
	case "app-root": // a path of the same host
		return strings.HasPrefix(value, "/") && !strings.HasPrefix(value, "//") && canExpand(value)
	case "preserve-trailing-slash": // it always is
		on, _ := readBool(value)
		return on
	case "ssl-redirect", "force-ssl-redirect", "use-regex", "enable-cors", "cors-allow-credentials", "canary", "enable-access-log", "session-cookie-secure":
		_, ok := readBool(value)
		return ok
	case "proxy-connect-timeout", "proxy-send-timeout", "proxy-read-timeout", "canary-weight", "canary-weight-total", "session-cookie-max-age", "session-cookie-expires":
		return value != "" && strings.Trim(value, "0123456789") == ""
	case "permanent-redirect-code", "temporal-redirect-code":
		code, _ := strconv.Atoi(value) // without: 0
		return code >= 300 && code < 400
	case "proxy-body-size":
		_, err := units.RAMInBytes(value)
		return err == nil
	case "canary-by-header-pattern":
		_, err := new(Patterns).Compile(value)
		return err == nil
	case "backend-protocol":
		return slices.Contains([]string{"HTTP", "HTTPS", "GRPC", "GRPCS", "AUTO_HTTP"}, strings.ToUpper(value))
	case "auth-tls-error-page":
		return isAbsolute(value)
	case "satisfy":
		return value == "any" || value == "all"
	case "affinity":
		return value == "cookie"
	}
	return true
}
