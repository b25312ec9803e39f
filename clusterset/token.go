package clusterset

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/netip"
	"strings"
)

const tokenPrefix = "skein-link-1."

// token has all that the invited mesh must know for its end of a link.
type token struct {
	// From is the inviting mesh's name, if it has one yet.
	From   string                    `json:"from,omitempty"`
	Key    ed25519.PublicKey         `json:"key"`
	Ranges []netip.Prefix            `json:"ranges"`
	Peers  map[string]netip.AddrPort `json:"peers"`
	Extra  []netip.AddrPort          `json:"extra,omitempty"`
	Secret []byte                    `json:"secret"`
	// To and ToRanges are name and pod ranges of the invited one.
	To       string         `json:"to"`
	ToRanges []netip.Prefix `json:"toRanges"`
}

func (t token) encodeText() string {
	raw, _ := json.Marshal(t) // it has no value that JSON cannot have
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(raw)
}

func parseToken(text string) (t token, _ error) {
	rest, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	raw, err := base64.RawURLEncoding.DecodeString(rest)
	if !ok || err != nil || json.Unmarshal(raw, &t) != nil || len(t.Key) != ed25519.PublicKeySize || len(t.Peers)+len(t.Extra) > maxAddresses {
		return t, errors.New("the token is incomplete or did not come from `skein link token`")
	}
	return t, nil
}

// maxAddresses bounds where one linked mesh is dialed.
const maxAddresses = 64

func makeSecret() []byte {
	b := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(b) // it never fails
	return b
}
