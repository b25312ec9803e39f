package staticpod

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/internal/userfile"
)

// Source is where a node's static pods come from.
type Source struct {
	// Node is the node's name.
	Node string
	// Path is a directory of manifests, or one manifest; "" for none.
	Path string
	// URL answers GET, sent with Header, with a manifest; "" for none.
	URL    string
	Header http.Header
	// Prepare gives a pod the API's defaults, and returns why the API would refuse it; may be nil.
	Prepare func(*corev1.Pod) error
}

// Manifests are pods by their origin: a file, or the URL.
type Manifests map[string][]*corev1.Pod

// maxManifest bounds the size of a manifest, and fetchTimeout the wait for the URL's.
const (
	maxManifest  = 10 << 20
	fetchTimeout = 10 * time.Second
)

// urlOrigin returns the URL's key in Manifests. The URL itself may hold a password.
func (s *Source) urlOrigin() string { return fmt.Sprintf("url %x", sha256.Sum256([]byte(s.URL))) }

// ReadFiles returns m with the files as they are now, and what is wrong with some. A file
// that cannot be read or makes no sense keeps its pods: it may be half written.
func (s *Source) ReadFiles(m Manifests) (Manifests, []error) {
	paths, err := s.listFiles()
	if err != nil {
		return m, []error{err}
	}
	out := Manifests{}
	if pods, ok := m[s.urlOrigin()]; ok {
		out[s.urlOrigin()] = pods
	}
	var errs []error
	for _, path := range paths {
		manifest, err := readFile(path)
		if err == nil {
			out[path], err = s.decodeManifest(path, manifest)
		}
		if err != nil {
			out[path] = m[path]
		} else {
			err = userfile.CheckOneDocument(manifest) // the first pod runs, as it does upstream
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", path, err))
		}
	}
	return out, errs
}

// listFiles returns the regular files at Path, without those whose names begin with a dot.
func (s *Source) listFiles() ([]string, error) {
	info, err := os.Stat(s.Path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case !info.IsDir():
		return []string{s.Path}, nil
	}
	entries, err := os.ReadDir(s.Path)
	var out []string
	for _, e := range entries {
		path := filepath.Join(s.Path, e.Name())
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && !strings.HasPrefix(e.Name(), ".") {
			out = append(out, path)
		}
	}
	return out, err
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readBounded(f)
}

func readBounded(r io.Reader) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxManifest+1))
	if len(b) > maxManifest {
		return nil, fmt.Errorf("it is larger than %d MiB", maxManifest>>20)
	}
	if err != nil {
		return nil, err
	}
	return userfile.Decode(b)
}

// FetchURL returns the pods at the URL. An empty answer means that there are none.
func (s *Source) FetchURL(ctx context.Context) (Manifests, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL, nil)
	if err != nil {
		return nil, errors.New("it is not a URL")
	}
	for name, values := range s.Header {
		req.Header[http.CanonicalHeaderKey(name)] = values
	}
	resp, err := http.DefaultClient.Do(req)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return nil, failure.Err // without the URL
	} else if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New(resp.Status)
	}
	var pods []*corev1.Pod
	manifest, err := readBounded(resp.Body)
	if err == nil && len(manifest) > 0 {
		pods, err = s.decodeManifest(s.urlOrigin(), manifest)
	}
	if err != nil {
		return nil, err
	}
	return Manifests{s.urlOrigin(): pods}, nil
}

// IndexByName returns the pods by their names, and an error for each whose name an origin
// that sorts earlier has taken.
func (m Manifests) IndexByName() (map[types.NamespacedName]*corev1.Pod, []error) {
	out := map[types.NamespacedName]*corev1.Pod{}
	var errs []error
	for _, origin := range slices.Sorted(maps.Keys(m)) {
		for _, pod := range m[origin] {
			if name := NameOf(pod); out[name] == nil {
				out[name] = pod
			} else {
				errs = append(errs, fmt.Errorf("%s: there is another static pod %s", origin, name))
			}
		}
	}
	return out, errs
}

// NameOf returns the name that a static pod shares with its mirror.
func NameOf(pod *corev1.Pod) types.NamespacedName {
	return types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}
}
