package network

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
)

// WireGuardKey is a machine's private key, which never leaves it. The zero value is none.
type WireGuardKey struct{ private wgtypes.Key }

// String returns the public key in base64, as [Peer] and wg(8) have it.
func (k WireGuardKey) String() string { return k.private.PublicKey().String() }

// EnsureWireGuardKey returns the key in the file at path. If there is none it makes one,
// which only the file's owner may read.
func EnsureWireGuardKey(path string) (k WireGuardKey, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if k.private, err = wgtypes.GeneratePrivateKey(); err == nil {
			err = atomicfile.WriteSynced(path, []byte(k.private.String()+"\n"), 0o600)
		}
		if err != nil {
			return WireGuardKey{}, fmt.Errorf("make WireGuard key: %w", err)
		}
		return k, nil
	}
	if err != nil {
		return k, fmt.Errorf("read WireGuard key: %w", err)
	}
	if k.private, err = wgtypes.ParseKey(strings.TrimSpace(string(text))); err != nil {
		return k, hint.Add(fmt.Errorf("read WireGuard key %s: %w", path, err), "remove the file: a new key is generated at the next start")
	}
	return k, nil
}
