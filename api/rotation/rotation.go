// Package rotation has the messages of the API path /mesh/v1/rotation, which shows and
// replaces the mesh's authorities, and the keys that go with them.
//
// Its invariant: no key itself is ever in a response; the JSON form is a
// promise to programs.
package rotation

import (
	"fmt"
	"time"
)

// Path answers GET with a Status, begins a rotation at POST, and at PUT gives up the old
// authorities now. POST with the query theft=true makes all keys new at once.
const Path = "/mesh/v1/rotation"

// Status describes the authorities and the last rotation.
type Status struct {
	// Step is how far the last rotation has come: trust, sign, serve or done; empty:
	// there was none.
	Step  string `json:"step,omitempty"`
	Theft bool   `json:"theft,omitempty"`
	// Started is when it began, Since when its step did.
	Started time.Time `json:"started,omitzero"`
	Since   time.Time `json:"since,omitzero"`
	// Until is when the old authorities are given up.
	Until time.Time `json:"until,omitzero"`
	// Behind are the peers that have not done the step yet, but for those that are Away:
	// they do it when they are back.
	Behind []string `json:"behind,omitempty"`
	Away   []string `json:"away,omitempty"`
	// Generation counts the rotations whose keys the answering peer has taken over.
	Generation  int         `json:"generation"`
	Authorities []Authority `json:"authorities"`
	// Answered names the peer that answers, Certificates are its own.
	Answered     string        `json:"answered"`
	Certificates []Certificate `json:"certificates"`
}

// Authority is one that is trusted.
type Authority struct {
	Name string `json:"name"`
	// ID is the hash of its key.
	ID      string    `json:"id"`
	Expires time.Time `json:"expires"`
	// Signs says that new certificates are signed by it.
	Signs bool `json:"signs"`
}

// Certificate is one of a peer's. It is renewed when half of its life is over.
type Certificate struct {
	Use     string    `json:"use"`
	Expires time.Time `json:"expires"`
}

// The steps, as they are in Status.Step.
const (
	Trust = "trust"
	Sign  = "sign"
	Serve = "serve"
	Done  = "done"
)

// UnderWay reports whether old keys are still trusted.
func (s *Status) UnderWay() bool { return s.Step != "" && s.Step != Done }

// String says in a sentence how far the last rotation is. Commands in it stand between
// backticks.
func (s *Status) String() string {
	switch s.Step {
	case "":
		return "the cluster still uses its original CAs"
	case Trust:
		return "the peers are fetching the new keys"
	case Sign:
		if s.Theft {
			return "the peers are switching to new certificates"
		}
		return fmt.Sprintf("the new CAs are signing; the old ones are trusted until %s, or until `skein ca rotate --finish`", s.Until.Format(time.DateOnly))
	case Serve:
		return "the old CAs are being retired"
	}
	if s.Theft {
		return fmt.Sprintf("all keys were replaced at %s, after a compromise", s.Since.Format(time.RFC3339))
	}
	return fmt.Sprintf("the last rotation finished at %s", s.Since.Format(time.RFC3339))
}
