package engine_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/engine"
	"skein.dev/skein/network/ns"
)

// serveRegistry is a registry on the loopback of the node, and has the image
// one:1. It returns its address there.
func (n *node) serveRegistry(t *testing.T) string {
	t.Helper()
	handler := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)))
	put := func(method, path string, data []byte) {
		t.Helper()
		w := httptest.NewRecorder()
		r := httptest.NewRequest(method, "/v2/one/"+path, bytes.NewReader(data))
		r.Header.Set("Content-Type", string(types.DockerManifestSchema2))
		handler.ServeHTTP(w, r)
		if w.Code != http.StatusCreated {
			t.Fatalf("%s %s: %s", method, path, w.Body)
		}
	}
	img, err := random.Image(1<<20, 2)
	must(t, err)
	config, err := img.RawConfigFile()
	must(t, err)
	id, err := img.ConfigName()
	must(t, err)
	put(http.MethodPost, "blobs/uploads/?digest="+id.String(), config)
	layers, err := img.Layers()
	must(t, err)
	for _, layer := range layers {
		digest, err := layer.Digest()
		must(t, err)
		data, err := layer.Compressed()
		must(t, err)
		all, err := io.ReadAll(data)
		must(t, err)
		put(http.MethodPost, "blobs/uploads/?digest="+digest.String(), all)
	}
	manifest, err := img.RawManifest()
	must(t, err)
	put(http.MethodPut, "manifests/1", manifest)
	l, err := n.listen()
	must(t, err)
	inside := &http.Server{Handler: handler}
	go func() { _ = inside.Serve(l) }()
	t.Cleanup(func() { _ = inside.Close() })
	return l.Addr().String()
}

// listen listens on the loopback of the node's network.
func (n *node) listen() (l net.Listener, err error) {
	err = ns.Do(fmt.Sprintf("/proc/%d/ns/net", n.holder), func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		if err := netlink.LinkSetUp(lo); err != nil {
			return err
		}
		l, err = net.Listen("tcp", "127.0.0.1:0")
		return err
	})
	return l, err
}

func TestImagesAreFetchedAndRemovedByName(t *testing.T) {
	n := newNode(t)
	n.start(t)
	t.Cleanup(func() { n.stop(t, unix.SIGTERM) })
	at := n.serveRegistry(t)
	quiet := func(engine.Progress) {}
	id, err := n.engine.Pull(t.Context(), at+"/one:1", quiet)
	if err != nil || !strings.HasPrefix(id, "sha256:") {
		t.Fatalf("pull: got %q, %v", id, err)
	}
	if _, err := n.engine.Pull(t.Context(), at+"/two:1", quiet); !errors.Is(err, engine.ErrNotServed) || !strings.Contains(err.Error(), at+"/two:1") || strings.Contains(err.Error(), "rpc error") {
		t.Errorf("pull what is not there: %v", err)
	}
	removed, err := n.engine.Remove(t.Context(), at+"/one:1")
	if err != nil || removed.ID != id || !slices.Equal(removed.Names, []string{at + "/one:1"}) {
		t.Errorf("remove: got %+v, %v", removed, err)
	}
	if _, err := n.engine.Remove(t.Context(), at+"/one:1"); !errors.Is(err, engine.ErrNoImage) {
		t.Errorf("remove it again: %v", err)
	}
	n.runPod(t, "pod") // of the pause image
	if _, err := n.engine.Remove(t.Context(), engine.PauseImage); !errors.Is(err, engine.ErrImageInUse) {
		t.Errorf("remove the image of every pod: %v", err)
	}
}
