package credentials

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/internal/userfile"
)

// Accounts reads service accounts and gets their tokens.
type Accounts interface {
	ServiceAccount(ctx context.Context, namespace, name string) (*corev1.ServiceAccount, error)
	Token(ctx context.Context, namespace, account string, req *authv1.TokenRequest) (*authv1.TokenRequest, error)
}

// Config of a [Keyring].
type Config struct {
	// DockerConfigFile has logins for all pods. It is read at each use, and may be missing.
	DockerConfigFile string
	Plugins          []Plugin
	Accounts         Accounts
	// Log gets what a plugin that fails has written, which pods' owners are not shown.
	Log *slog.Logger
}

// Keyring has the node's own logins.
type Keyring struct {
	cfg       Config
	providers []*provider
}

// NewKeyring returns a keyring. Plugins run when an image needs them.
func NewKeyring(cfg Config) *Keyring {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	k := &Keyring{cfg: cfg}
	for _, p := range cfg.Plugins {
		k.providers = append(k.providers, &provider{Plugin: p, accounts: cfg.Accounts, log: cfg.Log, turn: make(chan struct{}, 1), cache: map[cacheKey]answer{}})
	}
	return k
}

// FindLogins returns the logins with which the pod may pull the image. The error names the
// sources that failed; the logins of the others are returned beside it.
func (k *Keyring) FindLogins(ctx context.Context, pod *corev1.Pod, image string) ([]Login, error) {
	var out []Login
	var errs []error
	for _, p := range k.providers {
		if !slices.ContainsFunc(p.MatchImages, func(pattern string) bool { return matchesImage(pattern, image) }) {
			continue
		}
		a, err := p.findAnswer(ctx, pod, fullRepositoryOf(image))
		if err != nil {
			errs = append(errs, fmt.Errorf("credential provider %s: %w", p.Name, err))
		}
		for _, auth := range a.logins.FindLogins(image) {
			out = append(out, Login{auth, a.account})
		}
	}
	var own DockerConfig
	if raw, err := userfile.Read(k.cfg.DockerConfigFile); !errors.Is(err, os.ErrNotExist) && (err != nil || json.Unmarshal(raw, &own) != nil) {
		errs = append(errs, fmt.Errorf("%s is not a Docker configuration", k.cfg.DockerConfigFile))
	}
	for _, auth := range own.FindLogins(image) {
		out = append(out, Login{Auth: auth})
	}
	return out, errors.Join(errs...)
}
