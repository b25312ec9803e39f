package raftstore

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// entryKeys returns the secrets under which entries pass through a witness: the first one seals,
// all open.
//
// The data of an entry are encrypted with AES-GCM, under a key that is derived for its index, term
// and type (HKDF, RFC 5869): a witness can neither read an entry, nor make one, nor move one to
// another place in the log. A configuration it must read, so that one is only signed; the seal
// follows its data, where raft's decoder does not look.
type entryKeys func() [][]byte

// sealBytes is what a seal adds: GCM's nonce and tag.
const sealBytes = 12 + 16

func (k entryKeys) listKeys() [][]byte {
	if k == nil {
		return nil
	}
	return k()
}

func entryCipher(secret []byte, l *raft.Log) (cipher.AEAD, error) {
	key, err := hkdf.Expand(sha256.New, secret, fmt.Sprintf("skein witness entry %d %d %d", l.Index, l.Term, l.Type), 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// sealEntry returns a copy of l for a witness.
func (k entryKeys) sealEntry(l *raft.Log) (*raft.Log, error) {
	keys := k.listKeys()
	if len(keys) == 0 {
		return nil, errors.New("seal entry for a witness: there is no key")
	}
	c, err := entryCipher(keys[0], l)
	if err != nil {
		return nil, fmt.Errorf("seal entry %d: %w", l.Index, err)
	}
	sealed := *l
	if l.Type == raft.LogConfiguration {
		sealed.Data = slices.Concat(l.Data, c.Seal(nil, nil, nil, l.Data))
	} else {
		sealed.Data = c.Seal(nil, nil, l.Data, nil)
	}
	return &sealed, nil
}

// openEntry makes l, which a witness has sent, the entry that it was.
func (k entryKeys) openEntry(l *raft.Log) error {
	signed, seal := []byte(nil), l.Data
	if at := len(l.Data) - sealBytes; l.Type == raft.LogConfiguration && at > 0 {
		signed, seal = l.Data[:at], l.Data[at:]
	}
	for _, key := range k.listKeys() {
		c, err := entryCipher(key, l)
		if err != nil {
			return fmt.Errorf("open entry %d: %w", l.Index, err)
		}
		if plain, err := c.Open(nil, nil, seal, signed); err == nil {
			l.Data = append(plain, signed...)
			return nil
		}
	}
	return fmt.Errorf("open entry %d from a witness: none of this peer's keys can decrypt it", l.Index)
}
