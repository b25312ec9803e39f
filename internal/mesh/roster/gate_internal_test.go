package roster

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/link"
)

func TestOnlyPeersOnRecordGetLinks(t *testing.T) {
	atOnce := errors.New("no quorum")
	now := map[member.ServerID]string{"old": "o", "fresh": "f"} // what the mesh has
	var lookUpErr error
	m, lookUp := NewGate(nil), func(id member.ServerID) (string, error) { return now[id], lookUpErr }
	if err := m.Authorize(link.Remote{ServerID: "any", Fingerprint: "a"}); err != nil {
		t.Errorf("a joiner without records refuses: %v", err)
	}
	m.setKnownFingerprints(map[member.ServerID]string{"old": "o", "seen": "s"}, lookUp)
	m.setKnownFingerprints(map[member.ServerID]string{"old": "o"}, lookUp) // what this replica has
	rows := map[string]struct {
		remote  link.Remote
		refused bool
	}{
		"on record":                           {link.Remote{ServerID: "old", Fingerprint: "o"}, false},
		"on record, certificate expired":      {link.Remote{ServerID: "old", Fingerprint: "o", Expired: true}, false},
		"on record with another key":          {link.Remote{ServerID: "old", Fingerprint: "x"}, true},
		"admitted a moment ago":               {link.Remote{ServerID: "fresh", Fingerprint: "f"}, false},
		"has left":                            {link.Remote{ServerID: "gone", Fingerprint: "g"}, true},
		"has left, under the id of a new one": {link.Remote{ServerID: "fresh", Fingerprint: "g"}, true},
	}
	for name, r := range rows {
		if err := m.Authorize(r.remote); (err != nil) != r.refused {
			t.Errorf("%s: got %v, refused should be %t", name, err, r.refused)
		}
	}
	lookUpErr = atOnce
	if err := m.Authorize(link.Remote{ServerID: "fresh", Fingerprint: "f"}); err != nil {
		t.Errorf("a peer without quorum refuses one that may lead: %v", err)
	}
	if err := m.Authorize(link.Remote{ServerID: "seen", Fingerprint: "s"}); err == nil {
		t.Error("a peer without quorum lets in one that it saw leaving")
	}
}

func TestAWorkersCertificateIsRevokedWithItsRecord(t *testing.T) {
	asWorker := func(key string) *x509.Certificate {
		return &x509.Certificate{Subject: pkix.Name{Organization: []string{peerid.WorkersGroup}}, RawSubjectPublicKeyInfo: []byte(key)}
	}
	g, own, other := NewGate(nil), asWorker("own"), asWorker("other")
	if !g.IsRevoked(own) {
		t.Error("a worker counts before any record was read")
	}
	g.setWorkerKeys([]string{peerid.Fingerprint(own)})
	if g.IsRevoked(own) || !g.IsRevoked(other) {
		t.Error("want only the key on record to count")
	}
	revoked := g.UntilRevoked(own)
	g.setWorkerKeys([]string{peerid.Fingerprint(own), "of another"})
	select {
	case <-revoked:
		t.Error("the streams of a worker end because another has joined")
	default:
	}
	g.setWorkerKeys(nil)
	<-revoked // or the streams of a worker that was removed go on
}
