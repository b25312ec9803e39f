package daemon

import (
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/network"
)

// machineFacts has what the tests of the adapters tell [preflight.AdviseOn].
type machineFacts struct{ datapath network.Datapath }

func adviseMachine(c Config, m machineFacts) []string {
	return preflight.AdviseOn(forPreflight(c), preflight.Facts{Datapath: m.datapath})
}

const raftDir = datadir.RaftDir
