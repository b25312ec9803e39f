package copies

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
)

// A writer sends a hello, and the copy answers with a welcome. Over TLS, NBD's transmission phase
// follows. On the Unix socket one byte follows, and with it a connection to the engine in that phase.
const (
	protocolName = "skein-volume/1"
	writerSocket = "writer-1.sock"
	// admitTimeout bounds a connection's life before it is admitted.
	admitTimeout = 30 * time.Second
)

// The refusals that callers branch on.
var (
	// ErrOldEpoch is wrapped when a copy has admitted a higher epoch.
	ErrOldEpoch = errors.New("the writer's epoch is too old")
	// ErrOtherCopy is wrapped when the copy that answers has another stamp.
	ErrOtherCopy = errors.New("another copy answered")
)

type hello struct {
	Record
	// FenceOnly asks for no service after the admission.
	FenceOnly bool `json:"fenceOnly,omitempty"`
}

type welcome struct {
	Record
	Size  int64  `json:"size,omitempty"`
	Error string `json:"error,omitempty"`
}

// checkAdmission is the rule by which a copy admits a writer.
func checkAdmission(has, asked Record) error {
	switch {
	case asked.Stamp != has.Stamp:
		return fmt.Errorf("%w: %s, not %s", ErrOtherCopy, has.Stamp, asked.Stamp)
	case asked.Epoch < has.Epoch:
		return fmt.Errorf("%w: %d, and the copy is at %d", ErrOldEpoch, asked.Epoch, has.Epoch)
	}
	return nil
}

// writeMessage sends JSON after its length, so that the reader takes no byte of what follows.
func writeMessage(w io.Writer, message any) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(text))), text...))
	return err
}

func readMessage(r io.Reader, message any) error {
	var length uint16
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return err
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return json.Unmarshal(text, message)
}

// Credentials name PEM files by absolute paths. They are read for each connection, so that renewed
// ones count at once.
type Credentials struct {
	Certificate, Key string
	// Authorities are trusted for the other end. Whoever has a client certificate of theirs, and
	// knows a copy's stamp, may become its writer.
	Authorities string
}

// loadTLS returns the configuration for either end.
func (c Credentials) loadTLS() (*tls.Config, error) {
	pair, err := tls.LoadX509KeyPair(c.Certificate, c.Key)
	if err != nil {
		return nil, fmt.Errorf("load the certificate for volumes: %w", err)
	}
	text, err := os.ReadFile(c.Authorities)
	if err != nil {
		return nil, fmt.Errorf("load the authorities for volumes: %w", err)
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("load the authorities for volumes: %s has no certificate", c.Authorities)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocolName}, Certificates: []tls.Certificate{pair},
		RootCAs: authorities, ClientCAs: authorities, ClientAuth: tls.RequireAndVerifyClientCert,
		SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
	}, nil
}
