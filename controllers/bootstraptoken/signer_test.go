package bootstraptoken_test

import (
	"maps"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/controllers/bootstraptoken"
)

func TestOnlyValidTokensForSigningSign(t *testing.T) {
	const signature = "eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9..MeH_iDsiCRz6cFM8PtB6XwPm0y7iSVJIq2s7jQviAHY" // as kubeadm computes it
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for rule, row := range map[string]struct {
		key, value string
		signs      bool
		after      time.Duration
	}{
		"it never expires":          {"expiration", "", true, 0},
		"it expires later":          {"expiration", "2030-01-01T01:00:00Z", true, time.Hour},
		"it has expired":            {"expiration", "2030-01-01T00:00:00Z", false, 0},
		"its end cannot be read":    {"expiration", "soon", false, 0},
		"it is not for signing":     {"usage-bootstrap-signing", "false", false, 0},
		"it claims another's id":    {"token-id", "ghijkl", false, 0},
		"everybody knows its value": {"token-secret", "", false, 0},
	} {
		token := &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "bootstrap-token-abcdef"}, Type: corev1.SecretTypeBootstrapToken,
			Data: map[string][]byte{"token-id": []byte("abcdef"), "token-secret": []byte("0123456789abcdef"), "usage-bootstrap-signing": []byte("true")},
		}
		token.Data[row.key] = []byte(row.value)
		want := map[string]string{"kubeconfig": "clusters: []"}
		if row.signs {
			want["jws-kubeconfig-abcdef"] = signature
		}
		got, after := bootstraptoken.SignData(map[string]string{"kubeconfig": "clusters: []", "jws-kubeconfig-former": "x"}, []*corev1.Secret{token}, now)
		if !maps.Equal(got, want) || after != row.after {
			t.Errorf("%s: got %v and %v, want %v and %v", rule, got, after, want, row.after)
		}
	}
}
