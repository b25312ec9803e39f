package tokens

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/legacytoken"
)

// maxUnrecorded bounds the uses of tokens that wait to be written. One more is dropped: the
// token's next use stands in for it.
const maxUnrecorded = 64

// noteUse has the use of the token in a Secret recorded. It never waits: without a quorum nothing
// is written, and tokens are good all the same.
func (i *Issuer) noteUse(s *corev1.Secret) {
	if !isUseRecorded(s, time.Now()) {
		select {
		case i.used <- types.NamespacedName{Namespace: s.Namespace, Name: s.Name}:
		default:
		}
	}
}

// isUseRecorded reports whether the Secret's label says today, or tomorrow: the clock of the peer
// that wrote it may be ahead.
func isUseRecorded(s *corev1.Secret, now time.Time) bool {
	day := s.Labels[legacytoken.LastUsedLabel]
	return day == legacytoken.FormatDay(now) || day == legacytoken.FormatDay(now.AddDate(0, 0, 1))
}

// RecordUses labels the Secrets whose tokens are used with the day, until ctx ends. self reaches
// this very server.
func (i *Issuer) RecordUses(ctx context.Context, self *rest.Config) error {
	client, err := coreclient.NewForConfig(self)
	if err != nil {
		return err
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case name := <-i.used:
			s := i.objects.Secret(name.Namespace, name.Name)
			if s == nil || isUseRecorded(s, time.Now()) {
				continue
			}
			patch := fmt.Appendf(nil, `{"metadata":{"uid":%q,"labels":{%q:%q}}}`, s.UID, legacytoken.LastUsedLabel, legacytoken.FormatDay(time.Now()))
			if _, err := client.Secrets(s.Namespace).Patch(ctx, s.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
				i.keys.log.DebugContext(ctx, "cannot record the use of a token", "secret", name.String(), "err", err)
			}
		}
	}
}
