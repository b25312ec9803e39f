package cli_test

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/guard"
)

// serveGuard answers in stateDir, until the test ends, as the guard of a peer that runs.
func serveGuard(t *testing.T, stateDir string) {
	t.Helper()
	if err := os.MkdirAll(stateDir, 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", guard.SocketPath(stateDir))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			var request any
			_ = json.NewDecoder(conn).Decode(&request)
			_ = json.NewEncoder(conn).Encode(guard.Report{})
			_ = conn.Close()
		}
	}()
}

// serveLogSearch answers searches of logs, until the test ends, with the parameters as one line and
// a hostile one. It returns its URL.
func serveLogSearch(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		line := logsearch.Line{Time: time.Date(2026, 12, 24, 18, 0, 0, 0, time.UTC), Source: logsearch.Container, Namespace: "shop", Pod: "web-1", Container: "app", Stream: "stdout"}
		result := logsearch.Result{Lines: []logsearch.Line{line, line}, More: true, Missing: []string{"p3"}}
		result.Lines[0].Text, result.Lines[1].Text = r.URL.RawQuery, "\x1b]0;title\a\u009b2J\r\nforged\u202e"
		_ = json.NewEncoder(w).Encode(result)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// runtime is a container runtime with two images, one of them in use, and a
// registry that has the image registry.test/new:1.
type runtime struct {
	runtimeapi.UnimplementedImageServiceServer
	runtimeapi.UnimplementedRuntimeServiceServer

	mu     sync.Mutex // guards the fields below
	images []*runtimeapi.Image
}

// serveRuntime serves it at the socket until the test ends.
func serveRuntime(t *testing.T, socket string) {
	t.Helper()
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	r := &runtime{images: []*runtimeapi.Image{
		{Id: "sha256:" + strings.Repeat("1", 64), RepoTags: []string{"registry.test/app:1"}, Size: 68_190_000},
		{Id: "sha256:" + strings.Repeat("2", 64), RepoTags: []string{"registry.test/tool:1"}, Size: 2_100},
		{Id: "sha256:" + strings.Repeat("3", 64), Size: 5_000_000},
	}}
	s := grpc.NewServer()
	runtimeapi.RegisterImageServiceServer(s, r)
	runtimeapi.RegisterRuntimeServiceServer(s, r)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
}

func (r *runtime) find(name string) int {
	return slices.IndexFunc(r.images, func(i *runtimeapi.Image) bool { return i.Id == name || slices.Contains(i.RepoTags, name) })
}

func (r *runtime) Version(context.Context, *runtimeapi.VersionRequest) (*runtimeapi.VersionResponse, error) {
	return &runtimeapi.VersionResponse{Version: "0.1.0", RuntimeName: "fake", RuntimeApiVersion: "v1"}, nil
}

func (r *runtime) ListImages(context.Context, *runtimeapi.ListImagesRequest) (*runtimeapi.ListImagesResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &runtimeapi.ListImagesResponse{Images: slices.Clone(r.images)}, nil
}

func (r *runtime) ImageStatus(_ context.Context, q *runtimeapi.ImageStatusRequest) (*runtimeapi.ImageStatusResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := r.find(q.Image.Image); i >= 0 {
		return &runtimeapi.ImageStatusResponse{Image: r.images[i]}, nil
	}
	return &runtimeapi.ImageStatusResponse{}, nil
}

func (r *runtime) PullImage(_ context.Context, q *runtimeapi.PullImageRequest) (*runtimeapi.PullImageResponse, error) {
	if q.Image.Image != "registry.test/new:1" {
		return nil, status.Errorf(codes.NotFound, "%s: not found", q.Image.Image)
	}
	return &runtimeapi.PullImageResponse{ImageRef: "sha256:" + strings.Repeat("4", 64)}, nil
}

func (r *runtime) RemoveImage(_ context.Context, q *runtimeapi.RemoveImageRequest) (*runtimeapi.RemoveImageResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := r.find(q.Image.Image)
	r.images = slices.Delete(r.images, i, i+1)
	return &runtimeapi.RemoveImageResponse{}, nil
}

func (r *runtime) ListContainers(context.Context, *runtimeapi.ListContainersRequest) (*runtimeapi.ListContainersResponse, error) {
	return &runtimeapi.ListContainersResponse{Containers: []*runtimeapi.Container{{
		ImageRef: "sha256:" + strings.Repeat("1", 64),
		Labels: map[string]string{
			"io.kubernetes.container.name": "main", "io.kubernetes.pod.namespace": "default", "io.kubernetes.pod.name": "web",
		},
	}}}, nil
}

// serveNodes serves the API of a mesh of two nodes that take images, and with
// withOff of a third that is off. An image is named by its tar's content. node2 only takes
// what node1 has.
func serveNodes(t *testing.T, withOff bool) (url string) {
	t.Helper()
	node := func(name string, ready corev1.ConditionStatus) corev1.Node {
		return corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}},
		}
	}
	list := corev1.NodeList{
		TypeMeta: metav1.TypeMeta{Kind: "NodeList", APIVersion: "v1"},
		Items:    []corev1.Node{node("node1", corev1.ConditionTrue), node("node2", corev1.ConditionTrue)},
	}
	if withOff {
		list.Items = append(list.Items, node("node3", corev1.ConditionUnknown))
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/nodes", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(list)
	})
	var imported sync.Map
	mux.HandleFunc("POST /api/v1/nodes/{node}/proxy/images", func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("node") != "node1" {
			name := r.URL.Query().Get("name")
			if _, ok := imported.Load(name); !ok {
				http.Error(w, "no peer has "+name, http.StatusUnprocessableEntity)
				return
			}
			_ = json.NewEncoder(w).Encode([]string{name})
			return
		}
		data, err := io.ReadAll(r.Body)
		if name := strings.TrimSpace(string(data)); err == nil && (strings.HasSuffix(name, ":1") || strings.HasSuffix(name, ":latest")) {
			imported.Store(name, true)
			_ = json.NewEncoder(w).Encode([]string{name})
			return
		}
		http.Error(w, "import images: unrecognized image format", http.StatusUnprocessableEntity)
	})
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return s.URL
}

// setUpImages gives a script the peer in the directory peer, with a runtime, and
// the kubeconfigs mesh.yaml and two-of-three.yaml.
func setUpImages(t *testing.T, dir string) error {
	t.Helper()
	socket := filepath.Join(dir, "cri.sock")
	serveRuntime(t, socket)
	files := map[string]string{"peer/config.yaml": "{name: node1, address: [127.0.0.1], runtime-endpoint: " + socket + "}"}
	for name, withOff := range map[string]bool{"mesh.yaml": false, "two-of-three.yaml": true} {
		files[name] = `{apiVersion: v1, kind: Config, current-context: c, clusters: [{name: c, cluster: {server: "` + serveNodes(t, withOff) + `"}}],
contexts: [{name: c, context: {cluster: c, user: u}}], users: [{name: u, user: {}}]}`
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// serveBucket serves an S3-compatible store with the bucket "backups" until the test ends.
func serveBucket(t *testing.T) (url string) {
	t.Helper()
	store := s3mem.New()
	if err := store.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(gofakes3.New(store, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	t.Cleanup(s.Close)
	return s.URL
}
