package keys

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sealkey"
	"skein.dev/skein/api/store"
	"skein.dev/skein/api/tokenkey"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
)

// advanceRotation begins the next step of the rotation when all peers have done the present
// one. The store's leader does it; if it dies over it the next one repeats what it has
// begun, which changes nothing twice but makes some keys once more.
func (ro *Rotator) advanceRotation(ctx context.Context) error {
	view, err := ro.Store.Current(ctx)
	if err != nil {
		return fmt.Errorf("read the rotation: %w", err)
	}
	r, err := ReadRotation(view)
	if err != nil || r == nil {
		return err
	}
	followers, err := ro.listFollowers(ctx, view, r)
	if err != nil {
		return err
	}
	next, _ := r.Advance(followers, time.Now().UTC().Truncate(time.Second))
	if next.Step == r.Step {
		return nil
	}
	if err := ro.prepareStep(ctx, &next); err != nil {
		return fmt.Errorf("before step %s: %w", next.Step, err)
	}
	_, err = ro.writeRotation(ctx, view, &next)
	return err
}

// listFollowers returns how far the peers on record are. Only those count as absent that this
// peer has found to be: of one that it has not looked at yet it knows nothing.
func (ro *Rotator) listFollowers(ctx context.Context, view store.View, r *identity.RotationRecord) ([]identity.Follower, error) {
	all, err := ro.Peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list peers: %w", err)
	}
	absent := map[member.Name]bool{}
	for _, m := range ro.View.Peers() { // a worker stops for a moment when the authorities change
		absent[m.Name] = m.State == member.Dead || m.State == member.Left || m.State == member.Stopped && !m.Worker
	}
	var out []identity.Follower
	for _, one := range all.Items {
		if name := member.Name(one.Name); !one.Spec.Leaving {
			out = append(out, identity.Follower{Name: name, Step: readProgress(view, r, name), Absent: absent[name], Worker: one.Spec.Class == v1alpha1.Worker})
		}
	}
	return out, nil
}

// prepareStep does for the whole mesh what must be done before a step begins.
func (ro *Rotator) prepareStep(ctx context.Context, r *identity.RotationRecord) error {
	switch r.Step {
	case identity.StepSign:
		if r.Theft { // pods get tokens of the new key while the old one still checks
			if err := ro.DropWitness(ctx); err != nil {
				return err
			}
			return ro.rotateTokenKey(ctx, r.Started)
		}
	case identity.StepServe: // tokens name the authority of API servers, which changes now
		_, err := ro.Store.Propose(ctx, store.Txn{Ops: ListDeletes(ro.Store.Local(), roster.JoinTokenKeys)})
		return err
	case identity.StepDone:
		if r.Theft {
			return ro.replaceStoredKeys(ctx, r.Started)
		}
	case identity.StepTrust:
	}
	return nil
}

// requestKeys sends a request to one of the API's paths for keys, and decodes the list that
// it returns.
func (ro *Rotator) requestKeys(ctx context.Context, verb, path, id string, list any) error {
	req := ro.Client.Discovery().RESTClient().Verb(verb).AbsPath(path)
	if id != "" {
		req = req.Param("id", id)
	}
	raw, err := req.DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(raw, list)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", verb, path, err)
	}
	return nil
}

// rotateTokenKey has new tokens of service accounts signed with a key that was made after the
// rotation has begun.
func (ro *Rotator) rotateTokenKey(ctx context.Context, begun time.Time) error {
	var keys tokenkey.List
	if err := ro.requestKeys(ctx, "GET", tokenkey.Path, "", &keys); err != nil {
		return err
	}
	if made := keys.Keys[0].Created; made != nil && made.After(begun) {
		return nil
	}
	return ro.requestKeys(ctx, "POST", tokenkey.Path, "", &keys)
}

// replaceStoredKeys seals all Secrets with a new key, and drops the old keys of service account
// tokens. Tokens in Secrets, which nobody renews, are made anew.
func (ro *Rotator) replaceStoredKeys(ctx context.Context, begun time.Time) error {
	var seals sealkey.List
	if err := ro.requestKeys(ctx, "GET", sealkey.Path, "", &seals); err != nil {
		return err
	}
	verb := "POST"
	if made := seals.Keys[0].Created; made != nil && made.After(begun) {
		verb = "PUT" // it was cut off while it sealed
	}
	if err := ro.requestKeys(ctx, verb, sealkey.Path, "", &seals); err != nil {
		return err
	}
	var signs, left tokenkey.List
	if err := ro.requestKeys(ctx, "GET", tokenkey.Path, "", &signs); err != nil {
		return err
	}
	for _, k := range signs.Keys[1:] {
		if err := ro.requestKeys(ctx, "DELETE", tokenkey.Path, k.ID, &left); err != nil {
			return err
		}
	}
	return ro.renewTokenSecrets(ctx)
}

// renewTokenSecrets takes the tokens out of the Secrets that hold one; the controller of
// service account tokens makes new ones.
func (ro *Rotator) renewTokenSecrets(ctx context.Context) error {
	all, err := ro.Client.CoreV1().Secrets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(corev1.SecretTypeServiceAccountToken)})
	if err != nil {
		return fmt.Errorf("list tokens in secrets: %w", err)
	}
	without, err := json.Marshal(map[string]any{"data": map[string]any{corev1.ServiceAccountTokenKey: nil}})
	if err != nil {
		return fmt.Errorf("encode change of secrets: %w", err)
	}
	for _, s := range all.Items {
		_, err := ro.Client.CoreV1().Secrets(s.Namespace).Patch(ctx, s.Name, types.MergePatchType, without, metav1.PatchOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("renew the token in secret %s/%s: %w", s.Namespace, s.Name, err)
		}
	}
	return nil
}
