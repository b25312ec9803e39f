package identity

import (
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"net/url"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/peerid"
)

// The API paths of the witness. WitnessJoinPath takes a WitnessRequest by POST, with a witness's
// token as bearer, and answers with a WitnessGreeting or a JoinError. DELETE at WitnessPath with the query
// id=SERVERID takes that witness out of the mesh; only administrators may ask.
const (
	WitnessPath     = "/mesh/v1/witness"
	WitnessJoinPath = "/mesh/v1/join-witness"
)

// WitnessRequest asks to make a machine the mesh's witness.
type WitnessRequest struct {
	Name        member.Name `json:"name"`
	Fingerprint string      `json:"fingerprint"` // of its key
}

// WitnessGreeting is all that a witness learns of the mesh beside the log: when it joins, and from
// each full peer that it connects to.
type WitnessGreeting struct {
	Cluster Cluster `json:"cluster"`
	// Welcome says that the mesh has this witness, Removed that it certainly has not. Neither is
	// set by a peer that cannot tell.
	Welcome bool `json:"welcome,omitempty"`
	Removed bool `json:"removed,omitempty"`
	// Peers are the full peers as of Revision, if this one knows them.
	Peers    []PeerAddress `json:"peers,omitempty"`
	Revision int64         `json:"revision,omitempty"`
}

// WitnessID returns the server id of the witness whose key has the fingerprint. So raft's
// configuration alone tells which key may vote, without a record and without an authority.
func WitnessID(fingerprint string) member.ServerID {
	return member.ServerID(fmt.Sprintf("%s%.32s", member.WitnessPrefix, fingerprint))
}

// NewWitnessPair makes the key of a witness, and a certificate that it signs itself: nobody looks
// at more than key and server id, so it is never renewed.
func NewWitnessPair(name member.Name) (Pair, error) {
	key, err := newKey()
	if err != nil {
		return Pair{}, err
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return Pair{}, fmt.Errorf("encode key: %w", err)
	}
	t := clientTemplate(string(name))
	t.URIs = []*url.URL{peerid.URI(WitnessID(peerid.Fingerprint(&x509.Certificate{RawSubjectPublicKeyInfo: public})))}
	der, err := x509.CreateCertificate(rand.Reader, t, t, key.Public(), key)
	if err != nil {
		return Pair{}, fmt.Errorf("sign certificate for %s: %w", name, err)
	}
	private, err := keyPEM(key)
	return Pair{Chain: certPEM(der), Key: private}, err
}
