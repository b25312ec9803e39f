package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
)

// leaveAsWorker has a full peer take this worker out of the mesh: a worker may not delete its
// own Node. If the process ends in the middle, the full peer undoes what was done.
func leaveAsWorker(ctx context.Context, c Config, force bool, say func(string)) error {
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return err
	}
	certs := &workerCertificates{config: c}
	if err := certs.loadKeys(); err != nil {
		return err
	}
	var errs []error
	for _, p := range r.Seeds {
		cfg := certs.asClient()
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
			return hint.Add(fmt.Errorf("the full peer that was asked has gone: %w", err), "say it again: the mesh undoes or ends what was begun")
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
