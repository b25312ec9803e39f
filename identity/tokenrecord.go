package identity

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"slices"
	"strings"
	"time"

	"skein.dev/skein/api/member"
)

// TokensPath is the API path of join tokens: GET lists them, POST makes one with
// the queries ttl (a duration), uses, worker and witness (true or false), and DELETE with the query id=ID revokes
// one. GET and DELETE return a TokenList, POST a NewTokenReply. Only administrators
// may ask.
const TokensPath = "/mesh/v1/tokens"

// TokenList are the mesh's join tokens, without what proves them.
type TokenList struct {
	Tokens []TokenRecord `json:"tokens"`
}

// NewTokenReply holds a new token. The mesh shows the whole token only here: it
// keeps a hash.
type NewTokenReply struct {
	Token string `json:"token"`
	// Address is where a machine that joins reaches the peer that made the
	// token: an IP address with its port.
	Address string `json:"address,omitempty"`
}

// TokenRecord is the stored form of a join token: enough to recognize the token, not
// enough to join with.
type TokenRecord struct {
	ID string `json:"id"`
	// Hash is of id and secret. The secret is random with more than 80 bits,
	// so that a plain hash does not give it away.
	Hash    []byte    `json:"hash,omitempty"`
	Created time.Time `json:"created"`
	Expires time.Time `json:"expires"`
	// Uses is the number of machines that may join with the token; Joined lists
	// those that did.
	Uses   int      `json:"uses"`
	Joined []Joiner `json:"joined,omitempty"`
	// Worker says that machines join with the token as workers.
	Worker bool `json:"worker,omitempty"`
	// Witness says that the token admits a witness.
	Witness bool `json:"witness,omitempty"`
}

// Joiner is a machine that a join token admitted.
type Joiner struct {
	Name member.Name `json:"name"`
	// Fingerprint is of the key that the machine has proven to hold, see
	// [RequestFingerprint]. By it the machine may try again.
	Fingerprint string    `json:"fingerprint"`
	From        string    `json:"from,omitempty"` // where it asked from
	At          time.Time `json:"at"`
	// Worker says that it asks to be a worker.
	Worker bool `json:"-"`
}

// workerMark goes before the fingerprint of a worker in the record of a token for full peers: it
// may try again only as a worker, also with a program that knows no such use.
const workerMark = "worker:"

// Record returns the stored form of t, good for ttl and so many uses.
func (t Token) Record(uses int, ttl time.Duration, now time.Time) TokenRecord {
	now = now.UTC().Truncate(time.Second)
	return TokenRecord{ID: t.ID, Hash: t.hashSecret(), Created: now, Expires: now.Add(ttl), Uses: uses, Worker: t.Worker, Witness: t.Witness}
}

func (t Token) hashSecret() []byte {
	purpose := "skein join token\n"
	if t.Witness {
		purpose = "skein witness token\n"
	}
	sum := sha256.Sum256([]byte(purpose + t.ID + "." + t.Secret))
	return sum[:]
}

// Verify fails unless presented is the token of r and has not expired. The secret is
// compared in constant time, and before the error can tell anything else.
func (r TokenRecord) Verify(presented Token, now time.Time) error {
	if subtle.ConstantTimeCompare(r.Hash, presented.hashSecret()) != 1 {
		return ErrTokenWrong
	}
	if r.Expired(now) {
		return fmt.Errorf("%w at %s", ErrTokenExpired, r.Expires.Format(time.RFC3339))
	}
	return nil
}

// Admit spends one use on the machine by and returns the record as it is
// then. A machine that was admitted before is admitted again at no cost: the reply
// to it may have been lost.
func (r TokenRecord) Admit(by Joiner) (TokenRecord, error) {
	if r.HasAdmitted(by) {
		return r, nil
	}
	if len(r.Joined) >= r.Uses {
		return r, fmt.Errorf("%w: %s", ErrTokenUsed, r.describeUses())
	}
	if by.Worker && !r.Worker {
		by.Fingerprint = workerMark + by.Fingerprint
	}
	r.Joined = append(slices.Clone(r.Joined), by)
	return r, nil
}

// HasAdmitted reports whether the machine by has spent one of the uses.
func (r TokenRecord) HasAdmitted(by Joiner) bool {
	return by.Fingerprint != "" && slices.ContainsFunc(r.Joined, func(j Joiner) bool {
		return j.Fingerprint == by.Fingerprint || by.Worker && j.Fingerprint == workerMark+by.Fingerprint
	})
}

// Expired says that the token's time is over.
func (r TokenRecord) Expired(now time.Time) bool { return !now.Before(r.Expires) }

func (r TokenRecord) describeUses() string {
	var who []string
	for _, j := range r.Joined {
		who = append(who, fmt.Sprintf("by %s from %s at %s", j.Name, j.From, j.At.Format(time.RFC3339)))
	}
	return strings.Join(who, ", ")
}
