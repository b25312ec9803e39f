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
	// ErrNoEngine is wrapped when a copy has admitted the epoch, but its engine does not start.
	ErrNoEngine = errors.New("the copy's engine does not serve")
	// ErrNoRoom is wrapped by Fence when a copy is fenced and can serve, but is likely to fail at a write.
	ErrNoRoom = errors.New("the copy's disk is nearly full")
)

// listRefusals returns the errors that keep their identity in a welcome, by their codes.
func listRefusals() map[string]error {
	return map[string]error{"oldEpoch": ErrOldEpoch, "otherCopy": ErrOtherCopy, "noEngine": ErrNoEngine, "noRoom": ErrNoRoom, "damaged": ErrDamaged}
}

type hello struct {
	Record
	// FenceOnly asks for no service after the admission.
	FenceOnly bool `json:"fenceOnly,omitempty"`
}

// welcome never has the stamp, which a writer must know.
type welcome struct {
	Size  int64  `json:"size,omitempty"`
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`
}

func describeRefusal(err error) welcome {
	w := welcome{Error: err.Error()}
	for code, known := range listRefusals() {
		if errors.Is(err, known) {
			w.Code = code
		}
	}
	return w
}

// refusalError is a copy's error at the writer's end.
type refusalError struct{ text, code string }

func (e refusalError) Error() string { return e.text }
func (e refusalError) Unwrap() error { return listRefusals()[e.code] }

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
