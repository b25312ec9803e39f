package apiserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	auditpolicy "k8s.io/apiserver/pkg/audit/policy"
	"k8s.io/apiserver/pkg/server/options/encryptionconfig"
	"k8s.io/apiserver/pkg/util/webhook"

	"skein.dev/skein/apiserver/access"
)

// FileError is the error of a file that an administrator has given.
type FileError struct {
	Flag, Path string
	wants      string
	err        error
}

// Error implements error.
func (e *FileError) Error() string { return fmt.Sprintf("%s: %s: %v", e.Flag, e.Path, e.err) }

// Unwrap is why.
func (e *FileError) Unwrap() error { return e.err }

// Hint says what the file should be.
func (e *FileError) Hint() string { return "the file must be " + e.wants }

// CheckFiles reads the files that c names as [New] would, and those parts too that
// are read only later, so that a mistake is reported before anything starts. It
// connects to no issuer and no key service. Its error joins one for each file.
func (c *Config) CheckFiles(ctx context.Context) error {
	type given struct {
		flag, path, wants string
		check             func(path string) error
	}
	var errs []error
	chosen := c.pluginChoice()
	const aKubeconfig = "a kubeconfig that points to the webhook server"
	all := []given{
		{"admission-control-config-file", c.AdmissionFile, "an AdmissionConfiguration of apiserver.config.k8s.io/v1", func(string) error { return chosen.Check() }},
		{"encryption-provider-config", c.EncryptionFile, "an EncryptionConfiguration of apiserver.config.k8s.io/v1", func(path string) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel() // lets go of the key services
			_, err := encryptionconfig.LoadEncryptionConfig(ctx, path, true, string(c.Peer))
			return err
		}},
		{"authentication-config", c.AuthenticationFile, "an AuthenticationConfiguration of apiserver.config.k8s.io/v1", func(path string) error {
			return access.CheckAuthenticationFile(path, cmp.Or(c.Issuer, defaultIssuer))
		}},
		{"authorization-config", c.AuthorizationFile, "an AuthorizationConfiguration of apiserver.config.k8s.io/v1, with Node and RBAC among the authorizers", access.CheckAuthorizationFile},
		{"authentication-token-webhook-config-file", c.TokenWebhook.File, aKubeconfig, checkKubeconfig},
	}
	if c.Audit != nil {
		all = append(all, given{"audit-policy-file", c.Audit.PolicyFile, "a Policy of audit.k8s.io/v1, in YAML blocks or JSON", func(path string) error {
			_, err := auditpolicy.LoadPolicyFromFile(path)
			return err
		}}, given{"audit-webhook-config-file", c.Audit.WebhookOptions.ConfigFile, aKubeconfig, checkKubeconfig})
		if at, err := os.Stat(c.Audit.LogOptions.Path); err == nil && at.IsDir() {
			errs = append(errs, &FileError{Flag: "audit-log-path", Path: c.Audit.LogOptions.Path, wants: "a writable file in a directory of its own", err: errors.New("is a directory")})
		}
	}
	if c.AdmissionFile == "" { // else it is checked with the file
		errs = append(errs, chosen.Check())
	}
	for _, f := range all {
		if f.path == "" {
			continue
		}
		_, err := os.Stat(f.path)
		if err == nil {
			err = f.check(f.path)
		}
		if err != nil {
			errs = append(errs, &FileError{Flag: f.flag, Path: f.path, wants: f.wants, err: err})
		}
	}
	return errors.Join(errs...)
}

func checkKubeconfig(path string) error {
	_, err := webhook.LoadKubeconfig(path, nil)
	return err
}
