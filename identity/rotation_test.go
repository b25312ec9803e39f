package identity_test

import (
	"bytes"
	"crypto/x509"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/identity"
)

func TestARotationAdvancesWhenAllPeersHaveFollowed(t *testing.T) {
	const trust, sign, serve, done = identity.StepTrust, identity.StepSign, identity.StepServe, identity.StepDone
	later := now.Add(identity.GivenUpAfter)
	rows := map[string]struct {
		step, want identity.Step
		theft      bool
		until      time.Time
		peers      []identity.Follower
		waits      []member.Name
	}{
		"all trust the new keys":               {trust, sign, false, later, []identity.Follower{{"a", trust, false, false}, {"b", trust, false, false}}, nil},
		"one that runs does not":               {trust, trust, false, later, []identity.Follower{{"b", "", false, false}, {"a", trust, false, false}}, []member.Name{"b"}},
		"one that is off is not waited for":    {trust, sign, false, later, []identity.Follower{{"a", trust, false, false}, {"b", "", true, false}}, nil},
		"but after a theft it is":              {trust, trust, true, now, []identity.Follower{{"a", trust, false, false}, {"b", "", true, false}}, []member.Name{"b"}},
		"a worker that is off has no such key": {trust, sign, true, now, []identity.Follower{{"a", trust, false, false}, {"w", "", true, true}}, nil},
		"one that runs gets a moment":          {trust, trust, true, now, []identity.Follower{{"w", "", false, true}}, []member.Name{"w"}},
		"the old ones stay trusted for a time": {sign, sign, false, later, []identity.Follower{{"a", sign, false, false}}, nil},
		"the time is over":                     {sign, serve, false, now, []identity.Follower{{"a", sign, false, false}}, nil},
		"one is ahead":                         {serve, done, false, now, []identity.Follower{{"a", done, false, false}, {"b", serve, false, false}}, nil},
		"nothing comes after the end":          {done, done, true, now, []identity.Follower{{"a", done, false, false}}, nil},
		"and what is missing is told":          {done, done, false, now, []identity.Follower{{"a", done, false, false}, {"b", "", false, false}}, []member.Name{"b"}},
	}
	for rule, r := range rows {
		got, waits := identity.RotationRecord{Step: r.step, Theft: r.theft, Since: now, Until: r.until}.Advance(r.peers, now)
		if got.Step != r.want || !slices.Equal(waits, r.waits) {
			t.Errorf("%s: got step %s, waiting for %v; want %s and %v", rule, got.Step, waits, r.want, r.waits)
		}
	}
	stuck := identity.RotationRecord{Step: trust, Theft: true, Since: now.Add(-time.Minute)}
	if got, _ := stuck.Advance([]identity.Follower{{Name: "w", Worker: true}}, now); got.Step != sign {
		t.Error("a worker that hangs keeps the thief's keys good")
	}
}

// The worker may be the thief's, and in a quiet mesh nothing else has the leader look.
func TestAWorkerThatDoesNotFollowHoldsUpNoRotationAfterATheft(t *testing.T) {
	begun := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	r, now := identity.RotationRecord{Step: identity.StepTrust, Theft: true, Since: begun, Until: begun}, begun
	for r.Step != identity.StepDone {
		now = now.Add(r.NextLook(now, time.Hour))
		r, _ = r.Advance([]identity.Follower{{Name: "w", Worker: true}}, now.Truncate(time.Second))
	}
	if took := now.Sub(begun); took > 2*time.Minute {
		t.Errorf("the stolen keys were good for %v", took)
	}
}

func TestAWorkerIsLetInAtEachStepAndSeesIt(t *testing.T) {
	k, dir, b, own := joinWorker(t)
	next, err := k.NewNext(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	machine := identity.Machine{Name: "w1", ServerID: "srv-w1", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.7")}}
	requests, err := identity.Requests("", map[identity.Use][]byte{identity.UseWorker: own})
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range identity.Steps() {
		w, err := dir.PutWorker(b, own)
		if err != nil {
			t.Fatal(err)
		}
		now := k.WithRotation(identity.Rotation{Step: step, Next: next})
		client, err := w.Pairs[identity.UseWorker].Leaf()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := peerid.Verify([]*x509.Certificate{client}, now.Pool(identity.Clients), time.Now()); err != nil {
			t.Errorf("at step %s a worker of the step before is refused: %v", step, err)
		}
		trusted := x509.NewCertPool()
		trusted.AppendCertsFromPEM(w.Authorities[identity.Serving])
		if _, err := now.Signer(identity.Serving).Cert.Verify(x509.VerifyOptions{Roots: trusted}); err != nil {
			t.Errorf("at step %s a worker of the step before does not trust the API server: %v", step, err)
		}
		if w.HashAuthorities() == now.HashAuthorities() {
			t.Errorf("a worker does not notice step %s", step)
		}
		if b, err = now.SignWorker(machine, requests[identity.UseWorker], time.Now()); err != nil {
			t.Fatal(err)
		}
	}
}

// newRotation returns a keyring on disk, and the one that is to replace it.
func newRotation(t *testing.T) (d identity.Dir, k, next *identity.Keyring) {
	t.Helper()
	k = newKeyring(t)
	next, err := k.NewNext(now)
	if err != nil {
		t.Fatal(err)
	}
	d = identity.Dir(filepath.Join(t.TempDir(), "keys"))
	if err := d.Create(k); err != nil {
		t.Fatal(err)
	}
	return d, k, next
}

// rotated returns k at a step of its replacement by next, as it is on disk and read again.
func rotated(t *testing.T, d identity.Dir, k, next *identity.Keyring, step identity.Step, theft bool) *identity.Keyring {
	t.Helper()
	if _, err := d.Rotate(k, identity.Rotation{Step: step, Theft: theft, Next: next}); err != nil {
		t.Fatal(err)
	}
	out, err := d.Load()
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Peers are one step apart at most. What one shows at any step the others must accept.
func TestNeighbouringStepsTrustEachOther(t *testing.T) {
	for _, theft := range []bool{false, true} {
		d, k, next := newRotation(t)
		before := k
		have, _, err := d.Ensure(k, machine(), now)
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range identity.Steps() {
			at := rotated(t, d, before, next, step, theft)
			shown, _, err := d.Ensure(at, machine(), now)
			if err != nil {
				t.Fatal(err)
			}
			for use, p := range shown {
				checkTrusted(t, string(step)+" shows to the one behind "+string(use), p, before, use)
				checkTrusted(t, string(step)+" is shown by the one behind "+string(use), have[use], at, use)
			}
			for _, keys := range [][][]byte{before.GossipKeys(), at.GossipKeys()} {
				if !slices.ContainsFunc(before.GossipKeys(), func(g []byte) bool { return slices.Equal(g, keys[0]) }) ||
					!slices.ContainsFunc(at.GossipKeys(), func(g []byte) bool { return slices.Equal(g, keys[0]) }) {
					t.Errorf("%s: one of two neighbours cannot read the other's gossip", step)
				}
			}
			before, have = at, shown
		}
		checkReplaced(t, d, k, next)
	}
}

func authorityOf(use identity.Use) identity.Authority {
	switch use {
	case identity.UsePeer:
		return identity.Peers
	case identity.UseAPIServer, identity.UseKubelet:
		return identity.Serving
	case identity.UseFrontProxy:
		return identity.FrontProxy
	case identity.UseKubeletClient, identity.UseAdmin, identity.UseWorker, identity.UseWorkerServer:
	}
	return identity.Clients
}

func checkTrusted(t *testing.T, what string, p identity.Pair, by *identity.Keyring, use identity.Use) {
	t.Helper()
	leaf, err := p.Leaf()
	if err != nil {
		t.Fatal(err)
	}
	_, err = leaf.Verify(x509.VerifyOptions{Roots: by.Pool(authorityOf(use)), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	if err != nil {
		t.Errorf("%s: %v", what, err)
	}
}

// checkReplaced looks at what d holds after the last step.
func checkReplaced(t *testing.T, d identity.Dir, old, next *identity.Keyring) {
	t.Helper()
	got, err := d.Load()
	if err != nil {
		t.Fatal(err)
	}
	if got.ID() != next.ID() || got.Rotation != nil || got.Generation != 1 || got.Cluster.ID != old.Cluster.ID {
		t.Errorf("keyring %s of generation %d, rotation %v", got.ID(), got.Generation, got.Rotation)
	}
	if diff := cmp.Diff([]identity.SealingKey{next.Sealing[0], old.Sealing[0]}, got.SealingKeys()); diff != "" {
		t.Errorf("what the old key has sealed must stay readable (-want +got):\n%s", diff)
	}
	if keys := got.GossipKeys(); len(keys) != 1 || slices.Equal(keys[0], old.Gossip[0]) {
		t.Error("the old gossip key is still good")
	}
	for _, a := range identity.Authorities() {
		if _, err := old.CAs[a].Cert.Verify(x509.VerifyOptions{Roots: got.Pool(a), CurrentTime: now}); err == nil {
			t.Errorf("the old authority %s is still trusted", a)
		}
	}
	if _, err := os.Stat(filepath.Join(string(d), "rotation.json")); err == nil {
		t.Error("the file of the rotation is left")
	}
}

func TestOnlyAfterATheftCertificatesGetNewKeys(t *testing.T) {
	for _, theft := range []bool{false, true} {
		d, k, next := newRotation(t)
		before, _, err := d.Ensure(k, machine(), now)
		if err != nil {
			t.Fatal(err)
		}
		var after map[identity.Use]identity.Pair
		for _, step := range identity.Steps() {
			k = rotated(t, d, k, next, step, theft)
			if after, _, err = d.Ensure(k, machine(), now); err != nil {
				t.Fatal(err)
			}
		}
		for _, use := range identity.Uses() {
			if same := slices.Equal(before[use].Key, after[use].Key); same == theft {
				t.Errorf("%s after a rotation, theft %t: the same key: %t", use, theft, same)
			}
		}
	}
}

// The last step replaces several files. A peer that is killed over it completes it at its start.
func TestARotationThatWasCutOffIsCompletedWhenTheKeysAreRead(t *testing.T) {
	d, k, next := newRotation(t)
	files, err := os.ReadDir(string(d))
	if err != nil {
		t.Fatal(err)
	}
	old := map[string][]byte{}
	for _, f := range files {
		if old[f.Name()], err = os.ReadFile(filepath.Join(string(d), f.Name())); err != nil {
			t.Fatal(err)
		}
	}
	k = rotated(t, d, k, next, identity.StepServe, false)
	written, err := os.ReadFile(filepath.Join(string(d), "rotation.json"))
	if err != nil {
		t.Fatal(err)
	}
	for name := range old { // each but this one was written, and the rotation's own is still there
		k = rotated(t, d, k, next, identity.StepDone, false)
		last := bytes.Replace(written, []byte(`"step": "serve"`), []byte(`"step": "done"`), 1)
		if err := os.WriteFile(filepath.Join(string(d), "rotation.json"), last, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(string(d), name), old[name], 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := d.Load()
		if err != nil {
			t.Fatalf("%s is still the old one: %v", name, err)
		}
		if got.ID() != next.ID() || len(got.SealingKeys()) != 2 {
			t.Errorf("%s was still the old one: the keyring is %s, want %s", name, got.ID(), next.ID())
		}
	}
}
