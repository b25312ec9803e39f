package daemon_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/member"
	"skein.dev/skein/daemon"
	"skein.dev/skein/guard"
	"skein.dev/skein/identity"
	"skein.dev/skein/link"
)

func (p *apiPeer) address() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(p.config.Port)) }

func (p *apiPeer) witnessToken() string {
	p.Helper()
	raw, err := p.client.Discovery().RESTClient().Post().AbsPath(identity.TokensPath).
		Param("uses", "1").Param("ttl", "1h").Param("witness", "true").DoRaw(p.Context())
	var reply identity.NewTokenReply
	if err != nil || json.Unmarshal(raw, &reply) != nil {
		p.Fatalf("make a token: %v: %s", err, raw)
	}
	return reply.Token
}

func witnessConfig(to *apiPeer, name member.Name, token string) daemon.WitnessConfig {
	return daemon.WitnessConfig{
		DataDir: to.TempDir(), Address: to.address(), Name: name, LogLevel: "debug", ReadToken: func() (string, error) { return token, nil },
	}
}

// runningWitness is a witness in this process.
type runningWitness struct {
	cancel context.CancelFunc
	ended  chan struct{}
	err    error // to be read after ended
}

func startWitness(t *testing.T, c daemon.WitnessConfig) *runningWitness {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 10*time.Minute)
	w, log := &runningWitness{cancel: cancel, ended: make(chan struct{})}, &lockedBuffer{}
	go func() {
		defer close(w.ended)
		w.err = daemon.RunWitness(ctx, c, log)
	}()
	t.Cleanup(func() {
		if err := w.stop(); t.Failed() {
			t.Logf("witness (%v):\n%s", err, log)
		}
	})
	return w
}

func (w *runningWitness) stop() error {
	w.cancel()
	<-w.ended
	return w.err
}

// waitRemoved fails unless the witness ends by itself, for good.
func (w *runningWitness) waitRemoved(t *testing.T) {
	t.Helper()
	if <-w.ended; daemon.ExitCode(w.err) != guard.ExitConfig || !strings.Contains(w.err.Error(), "has removed this witness") {
		t.Fatalf("the witness has ended with %v", w.err)
	}
}

// twoWithWitness returns a mesh in which all three vote, and how its witness is started again.
func twoWithWitness(t *testing.T) (first, second *apiPeer, c daemon.WitnessConfig, w *runningWitness) {
	t.Helper()
	first, second = apiOnly(t, "first"), apiOnly(t, "second")
	first.run(found)
	c = witnessConfig(first, "pi", first.witnessToken())
	w = startWitness(t, c)
	first.eventually("the witness is a server", func() bool { m := first.status(); return len(m.Witnesses) == 1 && m.Witnesses[0].Answers })
	second.join(first) // the witness learns of it from the first
	first.waitTolerates()
	second.waitTolerates()
	c.Address, c.ReadToken = "", nil
	return first, second, c, w
}

func (p *apiPeer) waitTolerates() {
	p.Helper()
	p.eventually("any one may be lost", func() bool { return p.status().Tolerates == 1 })
}

func (p *apiPeer) noteWithQuorum(name string) {
	p.Helper()
	p.eventually("the write of "+name, func() bool {
		_, err := p.client.CoreV1().ConfigMaps("default").Create(p.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		return err == nil || apierrors.IsAlreadyExists(err)
	})
}

func (p *apiPeer) remove(name string) error {
	cfg, err := clientcmd.BuildConfigFromFlags("", p.config.Kubeconfig)
	if err != nil {
		return err
	}
	return daemon.Remove(p.Context(), cfg, name, false, func(string) {})
}

func TestAWitnessCarriesWritesThatItCannotReadFromOnePeerToTheOther(t *testing.T) {
	first, second, c, w := twoWithWitness(t)
	first.eventually("a healthy mesh of two peers and pi", func() bool {
		m := first.status()
		return m.Healthy && len(m.Peers) == 2 && m.Witnesses[0].Name == "pi" && m.Witnesses[0].Status == "Ready"
	})
	const secret = "nobody-else-may-know"
	second.stop()
	first.noteWithQuorum(secret)
	first.eventually("the refusal to remove a witness that is needed", func() bool {
		err := first.remove("pi")
		return err != nil && strings.Contains(err.Error(), "is needed")
	})
	if err := w.stop(); err != nil {
		t.Fatal(err)
	}
	first.stop()
	err := filepath.WalkDir(c.DataDir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		raw, err := os.ReadFile(path)
		if bytes.Contains(raw, []byte(secret)) || bytes.Contains(raw, []byte("/registry/")) {
			t.Errorf("%s shows data of the cluster", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	w = startWitness(t, c)
	second.serve()
	second.eventually("what only the witness had", func() bool { return second.has(secret) })
	second.noteWithQuorum("later")

	first.serve()
	first.waitTolerates()
	second.eventually("the removal", func() bool { return second.remove("pi") == nil })
	w.waitRemoved(t)
	first.eventually("one voter", func() bool { m := first.status(); return len(m.Store.Voters) == 1 && len(m.Witnesses) == 0 })
}

// Else it would make a second cluster with the peer that was left out.
func TestAWitnessEndsWhenItsMeshWasRecovered(t *testing.T) {
	first, second, c, w := twoWithWitness(t)
	if err := w.stop(); err != nil {
		t.Fatal(err)
	}
	second.eventually("the witness is missed", func() bool { m := second.status(); return len(m.Witnesses) == 1 && !m.Healthy && m.Tolerates == 0 })
	first.stop()
	second.stop()
	if err := daemon.RequestRecovery(second.config); err != nil {
		t.Fatal(err)
	}
	second.serve()
	startWitness(t, c).waitRemoved(t)
	if m := second.status(); len(m.Witnesses) > 0 {
		t.Errorf("the new incarnation has the witness %+v", m.Witnesses)
	}
	second.stop()
	startWitness(t, c).waitRemoved(t) // though nobody is there to tell it
}

func TestAWitnessOutlivesARotationOfTheKeysButNotATheft(t *testing.T) {
	first, second, c, w := twoWithWitness(t)
	if err := w.stop(); err != nil { // it misses all of it
		t.Fatal(err)
	}
	if _, err := first.rotate("POST", false); err != nil {
		t.Fatal(err)
	}
	first.followRotation(identity.StepSign)
	if _, err := first.rotate("PUT", false); err != nil {
		t.Fatal(err)
	}
	first.followRotation(identity.StepDone)
	w = startWitness(t, c)
	first.login()
	first.waitTolerates()
	second.stop()
	first.noteWithQuorum("with-new-keys")
	second.serve()
	first.waitTolerates()

	first.eventually("all answer, as they must after a theft", func() bool { _, err := first.rotate("POST", true); return err == nil })
	first.followRotation(identity.StepDone)
	first.login()
	first.eventually("no witness", func() bool { m := first.status(); return m.Quorum && len(m.Witnesses) == 0 })
	_ = w.stop() // it was told, or knows the peers no more
}

func TestAWitnessTokenAdmitsOneWitnessAndNothingElse(t *testing.T) {
	p := apiOnly(t, "solo")
	p.run(found)
	post := func(path, text string, req any) error {
		token, err := identity.ParseToken(text)
		if err != nil {
			t.Fatal(err)
		}
		return link.Post(t.Context(), p.address(), token.CAHash, path, text, req, &json.RawMessage{})
	}
	ask := func(name member.Name, key string) identity.WitnessRequest {
		return identity.WitnessRequest{Name: name, Fingerprint: strings.Repeat(key, 64)}
	}
	token := p.witnessToken()
	for _, row := range []struct {
		rule, path, token string
		req               any
		refusal           string
	}{
		{"it admits no peer", identity.JoinPath, token, identity.JoinRequest{}, "is a witness token"},
		{"nor with another prefix", identity.JoinPath, strings.Replace(token, "skein1v", "skein1", 1), identity.JoinRequest{}, "not known"},
		{"a worker's admits no witness", identity.WitnessJoinPath, p.token(true), ask("pi", "a"), "not a witness token"},
		{"nor with another prefix", identity.WitnessJoinPath, strings.Replace(p.token(true), "skein1w", "skein1v", 1), ask("pi", "a"), "not known"},
		{"a peer's name is taken", identity.WitnessJoinPath, token, ask("solo", "a"), "peer with that name"},
		{"a server id is no name", identity.WitnessJoinPath, token, ask("witness-aa", "a"), "reserved for server ids"},
		{"a key is needed", identity.WitnessJoinPath, token, ask("pi", "z"), "fingerprint"},
		{"it admits one", identity.WitnessJoinPath, token, ask("pi", "a"), ""},
		{"which may ask again", identity.WitnessJoinPath, token, ask("pi", "a"), ""},
		{"a mesh has one", identity.WitnessJoinPath, p.witnessToken(), ask("other", "b"), "has the witness pi"},
	} {
		if err := post(row.path, row.token, row.req); (err == nil) != (row.refusal == "") || err != nil && !strings.Contains(err.Error(), row.refusal) {
			t.Errorf("%s: %v", row.rule, err)
		}
	}
	namesake := apiOnly(t, "pi").config
	if err := namesake.Complete(); err != nil {
		t.Fatal(err)
	}
	err := daemon.Join(t.Context(), namesake, daemon.Invitation{Address: p.address(), Token: p.token(false)}, time.Now())
	if err == nil || !strings.Contains(err.Error(), "a witness with that name") {
		t.Errorf("a peer with the witness's name: %v", err)
	}
	p.eventually("the removal", func() bool { return p.remove("pi") == nil })
	if err := post(identity.WitnessJoinPath, token, ask("pi", "a")); err == nil || !strings.Contains(err.Error(), "has been used") {
		t.Errorf("a witness that was removed comes again with its token: %v", err)
	}
}

func TestAWitnessWithoutItsLogDoesNotVoteAgain(t *testing.T) {
	p := apiOnly(t, "solo")
	p.run(found)
	c := witnessConfig(p, "pi", p.witnessToken())
	w := startWitness(t, c)
	p.eventually("the witness answers", func() bool { m := p.status(); return len(m.Witnesses) == 1 && m.Witnesses[0].Answers })
	if err := w.stop(); err != nil {
		t.Fatal(err)
	}
	anew := witnessConfig(p, "pi", p.witnessToken())
	anew.DataDir = c.DataDir
	if err := daemon.RunWitness(t.Context(), anew, io.Discard); err == nil || !strings.Contains(err.Error(), "with another token") {
		t.Errorf("a new token for a witness that has joined: %v", err)
	}
	if err := os.RemoveAll(filepath.Join(c.DataDir, "raft")); err != nil {
		t.Fatal(err)
	}
	w = startWitness(t, c)
	if <-w.ended; daemon.ExitCode(w.err) != guard.ExitConfig || !strings.Contains(w.err.Error(), "data is lost") {
		t.Errorf("it has ended with %v", w.err)
	}
}
