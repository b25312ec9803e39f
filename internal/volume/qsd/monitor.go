package qsd

import (
	"encoding/json"
	"fmt"
	"io"
	"sync"
)

// Monitor is a QMP client that runs one command at a time and ignores events.
type Monitor struct {
	mu  sync.Mutex // guards the fields below
	in  *json.Decoder
	out *json.Encoder
}

// NewMonitor waits until the engine takes commands.
func NewMonitor(conn io.ReadWriter) (*Monitor, error) {
	m := &Monitor{in: json.NewDecoder(conn), out: json.NewEncoder(conn)}
	var greeting json.RawMessage
	if err := m.in.Decode(&greeting); err != nil {
		return nil, fmt.Errorf("read the engine's greeting: %w", err)
	}
	return m, m.Execute("qmp_capabilities", Object{})
}

// Execute runs a command. An engine does not answer while a write to its FUSE export waits, so
// nothing that ends such a wait may depend on the monitor. Closing the connection ends the call.
func (m *Monitor) Execute(command string, arguments Object) error {
	return m.Query(command, arguments, new(json.RawMessage))
}

// Query is Execute for a command whose result is decoded into result.
func (m *Monitor) Query(command string, arguments Object, result any) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.out.Encode(Object{"execute": command, "arguments": arguments}); err != nil {
		return fmt.Errorf("%s: %w", command, err)
	}
	for {
		var message struct {
			Return json.RawMessage
			Error  *struct{ Desc string }
		}
		switch err := m.in.Decode(&message); {
		case err != nil:
			return fmt.Errorf("%s: %w", command, err)
		case message.Error != nil:
			return fmt.Errorf("%s: %s", command, message.Error.Desc)
		case message.Return != nil:
			return json.Unmarshal(message.Return, result)
		}
	}
}
