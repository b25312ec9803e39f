package workers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/leave"
)

// Leave has a full peer take this worker out of the mesh: a worker may not delete its
// own Node. If the process ends in the middle, the full peer undoes what was done.
func Leave(ctx context.Context, c datadir.Machine, force bool, say func(string)) error {
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return err
	}
	certs, err := LoadCertificates(c, netip.Addr{}, nil) // they are not renewed here
	if err != nil {
		return err
	}
	var errs []error
	for _, p := range r.Seeds {
		cfg := certs.AsClient()
		cfg.ServerName = "kubernetes"
		resp, err := askAsWorker(ctx, cfg, http.MethodDelete, fmt.Sprintf("https://%s%s?force=%t", p.Address, identity.WorkerPath, force), nil)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", p.Name, err))
			continue // nothing was begun there
		}
		defer func() { _ = resp.Body.Close() }()
		if err := followDeparture(json.NewDecoder(resp.Body), say); err != nil {
			return err
		}
		return datadir.WriteFarewell(c.DataDir, &datadir.Farewell{Since: time.Now()})
	}
	return errors.Join(errs...)
}

// followDeparture repeats the steps that the full peer tells, until the last.
func followDeparture(lines *json.Decoder, say func(string)) error {
	for {
		var line workerDeparture
		if err := lines.Decode(&line); err != nil {
			return hint.Add(fmt.Errorf("lost the connection to the full peer: %w", err), "run the command again: the cluster rolls back or finishes the interrupted leave")
		}
		switch {
		case line.Error != "":
			err := errors.New(line.Error)
			for _, h := range line.Hints {
				err = hint.Append(err, h)
			}
			return err
		case line.Done:
			return nil
		}
		say(line.Say)
	}
}

// workerDeparture is one line of the reply to a DELETE: a step, or how it ended.
type workerDeparture struct {
	Say   string   `json:"say,omitempty"`
	Error string   `json:"error,omitempty"`
	Hints []string `json:"hints,omitempty"`
	Done  bool     `json:"done,omitempty"`
}

// letWorkerGo takes the worker out of the mesh as `skein leave` does for a peer, and tells
// it each step. If it hangs up before the end, what was done is undone.
func (s *Server) letWorkerGo(w http.ResponseWriter, r *http.Request, worker *v1alpha1.Peer) {
	lines, flush := json.NewEncoder(w), http.NewResponseController(w)
	send := func(line workerDeparture) {
		_ = lines.Encode(line) // a worker that has gone ends the request's context
		_ = flush.Flush()
	}
	is := member.Find(s.Gossip.Peers(), worker.Name)
	d := leave.Departure{
		Name: worker.Name, KubeletRuns: is != nil && (is.State == member.Alive || is.State == member.Suspect),
		Force: r.URL.Query().Get("force") == "true", Say: func(text string) { send(workerDeparture{Say: text}) },
	}
	if err := d.Run(r.Context(), s.Self); err != nil {
		send(workerDeparture{Error: err.Error(), Hints: hint.Of(err)})
		return
	}
	s.Log.InfoContext(r.Context(), "a worker has left", "worker", worker.Name)
	send(workerDeparture{Done: true})
}
