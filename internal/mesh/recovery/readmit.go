package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
)

// askReadmission has the mesh record this peer again, which has joined in writes that the mesh
// has lost since. It comes back as a new server of the store: its log has entries that
// never were, for the others. If it cannot come back its pods run on.
func (m *Member) askReadmission(ctx context.Context) error {
	if err := m.recordNextServer(); err != nil {
		return err
	}
	fingerprint, err := m.Keys.Fingerprint()
	if err != nil {
		return err
	}
	own := m.Own.Read()
	body, err := json.Marshal(roster.DescribeFullPeer(m.Machine, &own, own.Next, fingerprint))
	if err != nil {
		return fmt.Errorf("encode own record: %w", err)
	}
	var errs []error
	for _, other := range m.Own.Read().Seeds {
		err := callReadmit(ctx, m.Keys.ConfigForPeer(other), http.MethodPost, fingerprint, body, &join.KnownReply{})
		if err == nil {
			return nil
		}
		if final, ok := errors.AsType[*wire.Refusal](err); ok && final.Code == http.StatusConflict {
			return parts.Fatal(hint.Add(
				fmt.Errorf("the cluster has lost the record of peer %s, which cannot rejoin automatically: %w", m.Own.Read().Name, err),
				"its containers keep running; `skein reset --yes` stops them, then `skein join` joins the machine again",
			))
		}
		errs = append(errs, fmt.Errorf("ask %s: %w", other.Name, err))
	}
	return fmt.Errorf("rejoin a cluster that has lost this peer's record: %w", errors.Join(errs...))
}

// callReadmit asks the peer that cfg names at join.ReadmitPath. What that refuses is a *refusal.
func callReadmit(ctx context.Context, cfg *rest.Config, verb, fingerprint string, body []byte, reply *join.KnownReply) error {
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	code := 0
	req := client.Discovery().RESTClient().Verb(verb).AbsPath(join.ReadmitPath)
	if fingerprint != "" {
		req = req.Param("fingerprint", fingerprint)
	}
	if body != nil {
		req = req.Body(body)
	}
	result := req.Do(ctx).StatusCode(&code)
	raw, err := result.Raw()
	if no := (identity.JoinError{}); err != nil && json.Unmarshal(raw, &no) == nil && no.Message != "" {
		return &wire.Refusal{Code: code, Message: no.Message, Hint: no.Hint}
	}
	if err != nil {
		return fmt.Errorf("ask whether the peer is known: %w", err)
	}
	if err := json.Unmarshal(raw, reply); err != nil {
		return fmt.Errorf("read whether the peer is known: %w", err)
	}
	return nil
}
