package tokens_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/api/store"
	"skein.dev/skein/apiserver"
	"skein.dev/skein/apiserver/servertest"
)

// never waits until a token is refused: what was found good is kept for a while.
func never(t *testing.T, c kubernetes.Interface, token string) {
	t.Helper()
	for range 600 {
		if !servertest.Review(t, c, token).Authenticated {
			return
		}
		select {
		case <-t.Context().Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
	t.Fatal("the token is still good")
}

func TestTokensOutliveTheKeyThatSignedThemUntilItIsDropped(t *testing.T) {
	f := servertest.Start(t)
	// The other peer has the same store and keyring.
	other := servertest.Start(t, func(c *apiserver.Config) { c.Store, c.ServiceAccountKey = f.Store, f.Key })
	c, far := f.Admin, other.Admin
	servertest.NewAccount(t, c, "bot")
	old := servertest.NewToken(t, c)
	list, err := servertest.TokenKeys(t, c, "GET", "")
	if err != nil || len(list.Keys) != 1 || !list.Keys[0].Signs || list.Keys[0].Created != nil {
		t.Fatalf("at first: %+v, %v; want the keyring's key alone", list, err)
	}
	first := list.Keys[0].ID
	if list, err = servertest.TokenKeys(t, c, "POST", ""); err != nil || len(list.Keys) != 2 || list.Keys[1].ID != first || list.Keys[0].Created == nil {
		t.Fatalf("after a rotation: %+v, %v; want a new key before the old one", list, err)
	}
	fresh := servertest.NewToken(t, far)
	for name, peer := range map[string]kubernetes.Interface{"this peer": c, "another peer": far} {
		for what, token := range map[string]string{"old": old, "new": fresh} {
			if st := servertest.Review(t, peer, token); !st.Authenticated || st.User.Username != "system:serviceaccount:default:bot" {
				t.Errorf("%s token on %s: %+v", what, name, st)
			}
		}
	}
	raw, err := far.RESTClient().Get().AbsPath("/openid/v1/jwks").DoRaw(t.Context())
	if err != nil || !strings.Contains(string(raw), list.Keys[0].ID) || !strings.Contains(string(raw), first) {
		t.Errorf("published keys: %s, %v; want both", raw, err)
	}
	if entry := f.Store.Local().Get("/skein/token-keys"); entry == nil || !strings.HasPrefix(string(entry.Value), "skein:seal:v1:") {
		t.Error("the keys are not sealed in the store")
	}
	if _, err := servertest.TokenKeys(t, c, "DELETE", list.Keys[0].ID); !apierrors.IsConflict(err) {
		t.Errorf("dropping the key that signs: got %v, want a conflict", err)
	}
	if _, err := servertest.TokenKeys(t, c, "DELETE", "nonsense"); !apierrors.IsNotFound(err) {
		t.Errorf("dropping a key that is not there: got %v, want not found", err)
	}
	if list, err = servertest.TokenKeys(t, far, "DELETE", first); err != nil || len(list.Keys) != 1 {
		t.Fatalf("dropping the old key: %+v, %v", list, err)
	}
	never(t, c, old)
	if st := servertest.Review(t, c, fresh); !st.Authenticated {
		t.Errorf("new token after the old key went: %+v", st)
	}
	nobody := f.Client(t, f.User(t, "ann"))
	if _, err := servertest.TokenKeys(t, nobody, "POST", ""); !apierrors.IsForbidden(err) {
		t.Errorf("a user without rights rotates keys: %v", err)
	}
}

// What a key signed that was dropped stays bad when the keys cannot be read.
func TestUnreadableKeysBringNoDroppedKeyBack(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	servertest.NewAccount(t, c, "bot")
	list, err := servertest.TokenKeys(t, c, "GET", "")
	if err != nil {
		t.Fatal(err)
	}
	stolen := servertest.NewToken(t, c)
	if _, err := servertest.TokenKeys(t, c, "POST", ""); err != nil {
		t.Fatal(err)
	}
	if _, err := servertest.TokenKeys(t, c, "DELETE", list.Keys[0].ID); err != nil {
		t.Fatal(err)
	}
	e := f.Store.Local().Get("/skein/token-keys")
	res, err := f.Store.Propose(t.Context(), store.Txn{
		Compare: []store.Compare{{Key: e.Key, ModRevision: e.ModRevision}}, Ops: []store.Op{{Key: e.Key, Value: []byte("damaged")}},
	})
	if err != nil || !res.Succeeded {
		t.Fatal(res, err)
	}
	if st := servertest.Review(t, c, stolen); st.Authenticated {
		t.Error("a token by the key that was dropped is good again")
	}
	if _, err := c.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "bot", &authenticationv1.TokenRequest{}, metav1.CreateOptions{}); err == nil {
		t.Error("a token is made with a key that was dropped")
	}
}

func TestATokenInASecretIsGoodWhileTheSecretHoldsIt(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	sa := servertest.NewAccount(t, c, "bot")
	secret, err := c.CoreV1().Secrets("default").Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "old", Annotations: map[string]string{corev1.ServiceAccountNameKey: "bot", corev1.ServiceAccountUIDKey: string(sa.UID)}},
		Type:       corev1.SecretTypeServiceAccountToken,
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	minted, err := f.MintToken(sa, secret)
	if err != nil {
		t.Fatal(err)
	}
	if st := servertest.Review(t, c, minted); st.Authenticated {
		t.Fatal("a token that no secret holds is good")
	}
	secret.Data = map[string][]byte{corev1.ServiceAccountTokenKey: []byte(minted)}
	if _, err := c.CoreV1().Secrets("default").Update(t.Context(), secret, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	client := f.Client(t, f.Bearer(minted))
	for range 600 { // the refusal above is kept for a while
		who, err := client.AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
		if err == nil {
			if u := who.Status.UserInfo; u.Username != "system:serviceaccount:default:bot" || u.UID != string(sa.UID) || !slices.Contains(u.Groups, "system:serviceaccounts:default") {
				t.Errorf("as a bearer: %+v", u)
			}
			break
		}
		if !apierrors.IsUnauthorized(err) {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	servertest.Eventually(t, "its use is on record", func() bool {
		got, err := c.CoreV1().Secrets("default").Get(t.Context(), "old", metav1.GetOptions{})
		return err == nil && got.Labels["kubernetes.io/legacy-token-last-used"] != ""
	})
	if st := servertest.Review(t, c, minted, "somebody else"); st.Authenticated {
		t.Error("it is good for an audience that is not the API")
	}
	if err := c.CoreV1().Secrets("default").Delete(t.Context(), "old", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	never(t, c, minted)
}

func TestTokenRequestsAreCheckedAgainstTheirPath(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	sa := servertest.NewAccount(t, c, "bot")
	short := int64(599)
	for name, row := range map[string]struct {
		request authenticationv1.TokenRequest
		refused func(error) bool
	}{
		"another name":      {authenticationv1.TokenRequest{ObjectMeta: metav1.ObjectMeta{Name: "other"}}, apierrors.IsInvalid},
		"another UID":       {authenticationv1.TokenRequest{ObjectMeta: metav1.ObjectMeta{UID: "x"}}, apierrors.IsConflict},
		"its own UID":       {authenticationv1.TokenRequest{ObjectMeta: metav1.ObjectMeta{UID: sa.UID}}, nil},
		"too short":         {authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: &short}}, apierrors.IsInvalid},
		"a pod that is not": {bound("v1", "Pod", "none"), apierrors.IsNotFound},
		"another group":     {bound("apps/v1", "Pod", "none"), apierrors.IsBadRequest},
		"another kind":      {bound("v1", "ConfigMap", "none"), apierrors.IsBadRequest},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := c.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "bot", &row.request, metav1.CreateOptions{})
			if row.refused == nil && err != nil || row.refused != nil && !row.refused(err) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func bound(version, kind, name string) authenticationv1.TokenRequest {
	return authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: version, Kind: kind, Name: name},
	}}
}

// Tokens live for an hour, and an outage of the quorum may last longer.
func TestAPodGetsTokensWithoutAQuorum(t *testing.T) {
	f := servertest.Start(t)
	c := f.Admin
	servertest.NewAccount(t, c, "bot")
	no := int64(0)
	p, err := c.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p"},
		Spec:       corev1.PodSpec{ServiceAccountName: "bot", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	f.Store.Fail(store.ErrNoQuorum)
	forPod, free := bound("v1", "Pod", "p"), authenticationv1.TokenRequest{}
	r, err := c.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "bot", &forPod, metav1.CreateOptions{})
	if err != nil {
		t.Fatalf("the pod's node cannot renew its token: %v", err)
	}
	if _, err := c.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "bot", &free, metav1.CreateOptions{}); !apierrors.IsServiceUnavailable(err) {
		t.Errorf("a token that no pod ends: %v", err)
	}
	f.Store.Fail(nil)
	if st := servertest.Review(t, c, r.Status.Token); !st.Authenticated {
		t.Errorf("the token is not good: %+v", st)
	}
	if err := c.CoreV1().Pods("default").Delete(t.Context(), p.Name, metav1.DeleteOptions{GracePeriodSeconds: &no}); err != nil {
		t.Fatal(err)
	}
	never(t, c, r.Status.Token)
}
