// Package provider makes and deletes the machines of node groups: by a command, or by a
// server of the cluster autoscaler's protocol externalgrpc.
//
// Its invariant: what is run or dialed is in a directory of this machine that only its
// administrator can write. The API gives nothing but a name in it.
package provider

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/rootfile"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/internal/userfile"
)

// Provider has the machines of one group. Its methods block until they are done or ctx ends.
type Provider interface {
	// List returns the machines that exist or are being made.
	List(ctx context.Context) (plan.Inventory, error)
	// Create makes one machine, under the name if it can. It may return before that has joined.
	Create(ctx context.Context, name string, invite Invite) error
	// Delete deletes a machine, or takes back the request for one that has no ID. awaited is
	// the number of others without an ID, whose requests must stand. node is what the machine's
	// Node had, as far as that is known.
	Delete(ctx context.Context, m meshv1.Machine, awaited int, node metav1.ObjectMeta) error
}

// Resizer is a Provider that keeps a size for its group. It may read that and then set it without
// a lock, so those of one name must get their calls of Grow and Delete one at a time.
type Resizer interface {
	// Grow asks for n more machines. If no answer comes in time they may come all the same, which is no error.
	Grow(ctx context.Context, n int32) error
}

// Invite returns a join token for one machine, and the address at which to use it.
type Invite func(fullPeer bool) (token, address string, err error)

// settings are those of the file NAME.yaml. All but the first are keys of the configuration
// of upstream's cloud provider externalgrpc.
type settings struct {
	FullPeers bool   `json:"fullPeers"` // a command's machines get the mesh's state and keys
	Address   string `json:"address"`
	Key       string `json:"key"`
	Cert      string `json:"cert"`
	CACert    string `json:"cacert"`
	Timeout   string `json:"grpc_timeout"`
}

// Find returns the provider of a name for its group of an ID: the server that NAME.yaml in dir
// names, or else the program NAME there.
func Find(dir, name, id string) (Provider, error) {
	if len(validation.IsDNS1123Label(name)) > 0 {
		return nil, fmt.Errorf("provider %q: not a valid name", name)
	}
	program := filepath.Join(dir, name)
	var s settings
	raw, err := rootfile.Read(program + ".yaml")
	if err == nil {
		raw, err = userfile.Decode(raw)
	}
	if err == nil {
		err = yaml.UnmarshalStrict(raw, &s)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read settings of provider %s: %w", name, err)
	}
	if s.Address != "" {
		return newExternal(dir, s, id)
	}
	if filepath.Clean(id) != id { // a program may make a path of it
		return nil, fmt.Errorf("id %q: for a command provider, no part between slashes may be \".\", \"..\" or empty", id)
	}
	if err := rootfile.Check(program); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no provider %s in %s; every full peer needs it", name, dir)
	} else if err != nil {
		return nil, fmt.Errorf("provider %s: %w", name, err)
	}
	return &command{program: program, group: id, fullPeers: s.FullPeers}, nil
}
