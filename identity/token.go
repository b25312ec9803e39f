package identity

import (
	"crypto/rand"
	"crypto/subtle"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"strings"

	"skein.dev/skein/api/peerid"
)

// Token is a join token: a public ID, the secret that proves it, and the hash by
// which the joiner recognizes the cluster's serving authority.
type Token struct {
	ID     string // six of a-z and 0-9: public
	Secret string // sixteen of a-z and 0-9
	CAHash string // hex SHA-256, see Keyring.CAHash
	Worker bool   // it admits workers only
	// Witness says that it admits a witness, and no peer of any class.
	Witness bool
}

const (
	tokenPrefix = "skein1"
	// workerPrefix begins a token that admits workers only. The mesh goes by its record: the
	// prefix tells the joiner what to ask for.
	workerPrefix = "skein1w"
	// witnessPrefix begins a witness's token. It is part of what the mesh has on record: with
	// another prefix, or to a program that knows no witness, the token is wrong.
	witnessPrefix = "skein1v"
	tokenChars    = "abcdefghijklmnopqrstuvwxyz0123456789"
	idLen         = 6
	secretLen     = 16
	tokenForm     = "skein1.<id>.<secret>.<hash>"
)

// The reasons for which a token is refused.
var (
	ErrTokenMalformed    = errors.New("token is malformed")
	ErrTokenWrong        = errors.New("token is not known here")
	ErrTokenExpired      = errors.New("token has expired")
	ErrTokenUsed         = errors.New("token has been used")
	ErrTokenOtherCluster = errors.New("token belongs to another cluster")
)

// NewToken makes a token for joining the mesh of k.
func (k *Keyring) NewToken() (Token, error) { return NewToken(k.Signer(Serving).Cert) }

// NewToken makes a token for joining the mesh whose serving authority is ca.
func NewToken(ca *x509.Certificate) (Token, error) {
	id, err := randomString(idLen)
	if err != nil {
		return Token{}, err
	}
	secret, err := randomString(secretLen)
	if err != nil {
		return Token{}, err
	}
	return Token{ID: id, Secret: secret, CAHash: peerid.Fingerprint(ca)}, nil
}

// String is the token as users pass it on. It holds the secret.
func (t Token) String() string {
	prefix := tokenPrefix
	if t.Worker {
		prefix = workerPrefix
	}
	if t.Witness {
		prefix = witnessPrefix
	}
	return strings.Join([]string{prefix, t.ID, t.Secret, t.CAHash}, ".")
}

// ParseToken reads what [Token.String] wrote. Its errors are one line, wrap
// ErrTokenMalformed, say which part is wrong, and never repeat the secret.
func ParseToken(s string) (Token, error) {
	s = strings.TrimSpace(s)
	parts := strings.Split(s, ".")
	bad := func(what string) (Token, error) {
		return Token{}, fmt.Errorf("%w: %s (want %s; `skein token create` prints one)", ErrTokenMalformed, what, tokenForm)
	}
	switch {
	case s == "":
		return bad("it is empty")
	case parts[0] != tokenPrefix && parts[0] != workerPrefix && parts[0] != witnessPrefix:
		return bad("it does not begin with " + tokenPrefix)
	case len(parts) != 4:
		return bad(fmt.Sprintf("it has %d parts, not 4", len(parts)))
	case !isTokenPart(parts[1], idLen):
		return bad(fmt.Sprintf("its id is not %d characters of a-z and 0-9", idLen))
	case !isTokenPart(parts[2], secretLen):
		return bad(fmt.Sprintf("its secret is not %d characters of a-z and 0-9", secretLen))
	}
	if sum, err := hex.DecodeString(parts[3]); err != nil || len(sum) != 32 {
		return bad("its hash is not 64 hex digits; was it cut off?")
	}
	return Token{
		ID: parts[1], Secret: parts[2], CAHash: strings.ToLower(parts[3]), Worker: parts[0] == workerPrefix, Witness: parts[0] == witnessPrefix,
	}, nil
}

// CheckCluster fails with ErrTokenOtherCluster if t was made for another mesh.
func (k *Keyring) CheckCluster(t Token) error {
	if subtle.ConstantTimeCompare([]byte(t.CAHash), []byte(k.CAHash())) != 1 {
		return ErrTokenOtherCluster
	}
	return nil
}

func isTokenPart(s string, n int) bool {
	return len(s) == n && strings.Trim(s, tokenChars) == ""
}

func randomString(n int) (string, error) {
	b := make([]byte, n)
	for i := range b {
		c, err := rand.Int(rand.Reader, big.NewInt(int64(len(tokenChars))))
		if err != nil {
			return "", fmt.Errorf("make token: %w", err)
		}
		b[i] = tokenChars[c.Int64()]
	}
	return string(b), nil
}
