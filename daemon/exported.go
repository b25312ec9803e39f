package daemon

import (
	"context"
	"io"
	"log/slog"

	"skein.dev/skein/internal/host/ingressproc"
	"skein.dev/skein/internal/host/parts"
)

// This file has the names that other modules and cli know this package by. Their code is under internal/.

// A Part is one component of a peer, as [RunParts] starts and stops it.
type Part = parts.Part

// RunParts starts the parts in order, and stops them in reverse when ctx ends or one fails.
func RunParts(ctx context.Context, log *slog.Logger, all []Part) error {
	return parts.Run(ctx, log, all)
}

// ReadFailures returns which parts of the peer fail now, and why.
func ReadFailures(c Config) map[string]string { return parts.ReadFailures(c.StateDir) }

// LeadLibraryLog sends the libraries' log to w, at the level of the peer in dataDir. It is called once, before anything runs.
func LeadLibraryLog(dataDir string, w io.Writer) error {
	c, err := LoadConfig(dataDir)
	if err != nil {
		return parts.Fatal(err)
	}
	return parts.LeadLibraryLog(w, c.LogLevel)
}

// DataPlaneProgram is the name under which this program is the ingress's data plane: main then calls [ServeDataPlane].
const DataPlaneProgram = ingressproc.Program

// ServeDataPlane is the process that takes the clients of Ingresses and Gateways, until the daemon no longer needs it.
func ServeDataPlane(ctx context.Context, args []string, logTo io.Writer) error {
	return ingressproc.Serve(ctx, args, logTo)
}
