package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
)

// meshRequest is a request to the mesh's own API paths, for what is no Kubernetes
// object: keys and join tokens.
type meshRequest struct {
	verb, path string
	query      map[string]string // what is empty is left out
	body       io.Reader         // may be nil
	what, hint string            // for errors; hint may be empty
	done       string            // what was changed then, for the user; empty if nothing was
}

// askMesh sends r to a peer and decodes its reply into reply. After a change it prints
// what was changed and in which cluster.
func (c Config) askMesh(ctx context.Context, r meshRequest, reply any) error {
	cfg, err := c.clientConfig()
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	req := client.Discovery().RESTClient().Verb(r.verb).AbsPath(r.path)
	for name, value := range r.query {
		if value != "" {
			req = req.Param(name, value)
		}
	}
	var raw []byte
	if err := c.showProgress(ctx, r.what, func(ctx context.Context, moved io.Writer) error {
		if r.body != nil {
			req = req.SetHeader("Content-Type", "application/octet-stream").Body(io.TeeReader(r.body, moved))
		}
		result := req.Do(ctx)
		raw, _ = result.Raw()
		if err := result.Error(); err != nil { // Raw's own does not say who may not do what
			return c.explainRefusal(cfg, r, raw, err)
		}
		return nil
	}); err != nil {
		return err
	}
	if err := json.Unmarshal(raw, reply); err != nil {
		return fmt.Errorf("%s: read the reply: %w", r.what, err)
	}
	if r.done != "" {
		_, err = fmt.Fprintf(c.Streams.ErrOut, "%s in %s\n", r.done, nameCluster(cfg))
	}
	return err
}

// explainRefusal turns the error response to r into an error for the user.
func (c Config) explainRefusal(cfg *rest.Config, r meshRequest, raw []byte, err error) error {
	if told := c.target.explainError(err); told != err { //nolint:errorlint // is it the same one?
		return told
	}
	// The mesh's own errors are plain text and more exact than the status code; the
	// API's are Status objects, which err has decoded.
	said := strings.TrimSpace(string(raw))
	text := said != "" && !json.Valid(raw)
	switch {
	case apierrors.IsNotFound(err) && (!text || said == "404 page not found"):
		return hint.Add(fmt.Errorf("%s: the cluster at %s is not a Skein cluster", r.what, cfg.Host), "select another cluster with KUBECONFIG or --kubeconfig")
	case text:
		err = errors.New(said)
	}
	err = fmt.Errorf("%s: %w", r.what, err)
	if apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) {
		return hint.Add(err, "run it as root on a peer, or with an administrator's kubeconfig")
	}
	if r.hint != "" {
		err = hint.Add(err, r.hint)
	}
	return err
}
