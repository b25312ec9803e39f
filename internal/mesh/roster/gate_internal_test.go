package daemon

import (
	"errors"
	"testing"

	"skein.dev/skein/api/member"
	"skein.dev/skein/link"
)

func TestOnlyPeersOnRecordGetLinks(t *testing.T) {
	atOnce := errors.New("no quorum")
	now := map[member.ServerID]string{"old": "o", "fresh": "f"} // what the mesh has
	m := &membership{readFingerprint: func(id member.ServerID) (string, error) { return now[id], nil }}
	if err := m.authorizePeer(link.Remote{ServerID: "any", Fingerprint: "a"}); err != nil {
		t.Errorf("a joiner without records refuses: %v", err)
	}
	m.setKnownFingerprints(map[member.ServerID]string{"old": "o", "seen": "s"})
	m.setKnownFingerprints(map[member.ServerID]string{"old": "o"}) // what this replica has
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
		if err := m.authorizePeer(r.remote); (err != nil) != r.refused {
			t.Errorf("%s: got %v, refused should be %t", name, err, r.refused)
		}
	}
	m.readFingerprint = func(member.ServerID) (string, error) { return "", atOnce }
	if err := m.authorizePeer(link.Remote{ServerID: "fresh", Fingerprint: "f"}); err != nil {
		t.Errorf("a peer without quorum refuses one that may lead: %v", err)
	}
	if err := m.authorizePeer(link.Remote{ServerID: "seen", Fingerprint: "s"}); err == nil {
		t.Error("a peer without quorum lets in one that it saw leaving")
	}
}
