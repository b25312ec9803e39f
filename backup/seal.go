package backup

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
)

// Seal has write write a backup, and writes it compressed and encrypted for a key to w.
func Seal(w io.Writer, to age.Recipient, write func(io.Writer) error) error {
	sealed, err := age.Encrypt(w, to)
	if err != nil {
		return fmt.Errorf("encrypt the backup: %w", err)
	}
	packed := gzip.NewWriter(sealed)
	if err := write(packed); err != nil {
		return err
	}
	if err := errors.Join(packed.Close(), sealed.Close()); err != nil {
		return fmt.Errorf("encrypt the backup: %w", err)
	}
	return nil
}

// ErrOtherKey is wrapped by the error of Unseal for a backup that none of the keys opens.
var ErrOtherKey = errors.New("it was encrypted for another key")

// Unseal returns a reader of what [Seal] had written. It fails at its end if the backup was
// changed or cut off.
func Unseal(r io.Reader, keys ...age.Identity) (io.Reader, error) {
	opened, err := age.Decrypt(r, keys...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, ErrOtherKey
	}
	if err != nil {
		return nil, err
	}
	return gzip.NewReader(opened)
}
