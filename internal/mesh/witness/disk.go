package witness

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/lib/statefile"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/link"
	"skein.dev/skein/raftstore"
)

// witnessFile has a witnessState. Beside it a witness's data directory holds datadir.RaftDir.
const witnessFile = "witness.json"

// witnessState is who a witness is, and what it knows of its mesh.
type witnessState struct {
	Name member.Name   `json:"name"`
	Pair identity.Pair `json:"pair"`
	// Token is the id of the one that it has joined with, empty until then.
	Token string `json:"token,omitempty"`
	// Address is where a full peer was last said to be.
	Address string `json:"address,omitempty"`
	// Mesh is the newest greeting.
	Mesh identity.WitnessGreeting `json:"mesh,omitzero"`
}

// loadWitness returns the state in dataDir, the zero value if there is none.
func loadWitness(dataDir string) (s witnessState, err error) {
	if err := statefile.ReadIfExists(filepath.Join(dataDir, witnessFile), &s); err != nil {
		return s, fmt.Errorf("read witness: %w", err)
	}
	return s, nil
}

func (s witnessState) writeState(dataDir string) error {
	if err := statefile.Write(filepath.Join(dataDir, witnessFile), s, statefile.Synced|statefile.IfChanged); err != nil {
		return fmt.Errorf("write witness: %w", err)
	}
	return nil
}

// joinMesh has the mesh at c.Address admit the witness. The key is on the disk before the mesh hears
// of it, so that a join that was cut off can be repeated; the log is made before the state says that
// it has joined, so that from then on a missing log is a lost one.
func (s *witnessState) joinMesh(ctx context.Context, c Config) error {
	if c.Address == "" {
		return hint.Add(fmt.Errorf("data directory %s: it holds no witness", c.DataDir), "`skein witness ADDRESS --token-file FILE` joins a cluster")
	}
	if _, err := datadir.LoadRecord(c.DataDir); err == nil {
		return hint.Add(fmt.Errorf("data directory %s: it holds a peer", c.DataDir), "run the witness on a third machine")
	}
	text, err := c.ReadToken()
	if err != nil {
		return err
	}
	token, err := identity.ParseToken(text)
	if err != nil {
		return err
	}
	if !token.Witness { // before it is sent: it may be worth all keys
		return hint.Add(errors.New("the token is not a witness token"), "`skein token create --witness` creates one")
	}
	if _, err := join.ReachPeer(ctx, c.Address); err != nil {
		return err
	}
	if s.Name != c.Name {
		if s.Pair, err = identity.NewWitnessPair(c.Name); err != nil {
			return err
		}
		s.Name = c.Name
	}
	fingerprint, err := s.Pair.Fingerprint()
	if err == nil {
		err = datadir.MakePrivate(c.DataDir)
	}
	if err == nil {
		err = errors.Join(s.writeState(c.DataDir), raftstore.Create(filepath.Join(c.DataDir, datadir.RaftDir), identity.WitnessID(fingerprint)))
	}
	if err != nil {
		return err
	}
	req := identity.WitnessRequest{Name: s.Name, Fingerprint: fingerprint}
	if err := link.Post(ctx, c.Address, token.CAHash, identity.WitnessJoinPath, token.String(), req, &s.Mesh); err != nil {
		return fmt.Errorf("join %s: %w", c.Address, join.ExplainError(err))
	}
	s.Token, s.Address = token.ID, c.Address
	return s.writeState(c.DataDir)
}

var errOtherToken = errors.New("this witness has already joined, with another token")

// prepareStart returns why a witness that has joined cannot run as c says, and keeps c's address.
func (s *witnessState) prepareStart(c Config) error {
	if s.Mesh.Removed {
		return errWitnessRemoved
	}
	if c.Address == "" {
		return nil
	}
	if text, err := c.ReadToken(); err == nil { // else there is none, or none any more
		if token, err := identity.ParseToken(text); err == nil && token.ID != s.Token {
			return errOtherToken
		}
	}
	s.Address = c.Address
	return s.writeState(c.DataDir) // which writes nothing if that is as it was
}
