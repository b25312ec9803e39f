package access

import (
	"fmt"

	authorizationcel "k8s.io/apiserver/pkg/authorization/cel"

	"skein.dev/skein/internal/userfile"
)

// CheckAuthenticationFile reads a file as [New] would, for a cluster whose own
// issuer is named issuer. It asks no other issuer.
func CheckAuthenticationFile(path, issuer string) error {
	raw, err := userfile.Read(path)
	if err == nil {
		_, err = parseAuthentication(raw, issuer)
	}
	return err
}

// CheckAuthorizationFile reads a file, and the kubeconfigs of its webhooks, as
// [New] would.
func CheckAuthorizationFile(path string) error {
	raw, err := userfile.Read(path)
	if err != nil {
		return err
	}
	compiler := authorizationcel.NewDefaultCompiler()
	file, err := parseAuthorization(raw, compiler)
	if err != nil {
		return err
	}
	for _, a := range file.Authorizers {
		if string(a.Type) == modeWebhook {
			if _, err := newWebhookAuthorizer(&a, compiler); err != nil {
				return fmt.Errorf("authorizer %s: %w", a.Name, err)
			}
		}
	}
	return nil
}
