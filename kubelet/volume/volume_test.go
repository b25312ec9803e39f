package volume_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/kubelet/volume"
)

// cluster is the objects that volumes are made of.
type cluster struct {
	maps   map[string]map[string]string
	tokens int
	life   time.Duration
	down   bool

	volumes map[string]*corev1.PersistentVolume // by claim
	owners  []metav1.OwnerReference             // of all claims
	labels  map[string]string                   // of the node

	allocatable corev1.ResourceList
}

func (*cluster) UpdateClaimStatus(_ context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolumeClaim, error) {
	return claim, nil
}

func (c *cluster) ConfigMap(_ context.Context, _, name string) (*corev1.ConfigMap, error) {
	d, ok := c.maps[name]
	if !ok {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "configmaps"}, name)
	}
	return &corev1.ConfigMap{Data: d}, nil
}

func (c *cluster) Secret(_ context.Context, _, name string) (*corev1.Secret, error) {
	if name == "s" {
		return &corev1.Secret{Data: map[string][]byte{"password": []byte("p")}}, nil
	}
	return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "secrets"}, name)
}

func (c *cluster) Token(context.Context, string, string, *authv1.TokenRequest) (*authv1.TokenRequest, error) {
	if c.down {
		return nil, apierrors.NewTimeoutError("no quorum", 1)
	}
	c.tokens++
	now := time.Now()
	claims := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"iat":%d,"exp":%d}`, now.Unix(), now.Add(c.life).Unix()))
	return &authv1.TokenRequest{Status: authv1.TokenRequestStatus{Token: "h." + claims + ".s", ExpirationTimestamp: metav1.NewTime(now.Add(c.life))}}, nil
}

func (c *cluster) Claimed(_ context.Context, _, name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	if c.volumes[name] == nil {
		return nil, nil, apierrors.NewNotFound(schema.GroupResource{Resource: "persistentvolumeclaims"}, name)
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: c.owners}}
	return claim, c.volumes[name], nil
}

func open(t *testing.T, c *cluster) (*volume.Set, volume.Config) {
	t.Helper()
	cfg := volume.Config{
		Root: t.TempDir(), Memory: memory(t), Objects: c, NodeLabels: func() map[string]string { return c.labels },
		Allocatable: func() corev1.ResourceList { return c.allocatable },
	}
	return reopen(t, cfg), cfg
}

// reopen is the set after a restart of the kubelet.
func reopen(t *testing.T, cfg volume.Config) *volume.Set {
	t.Helper()
	s, err := volume.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// memory is where a set may mount its file system in memory.
func memory(t *testing.T) string {
	t.Helper()
	needMounts(t)
	dir := filepath.Join(t.TempDir(), "memory")
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func pod(src corev1.VolumeSource) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "ns", UID: "u"},
		Spec: corev1.PodSpec{
			Volumes:    []corev1.Volume{{Name: "v", VolumeSource: src}},
			Containers: []corev1.Container{{Name: "c", VolumeMounts: []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}}},
		},
	}
}

func configMap(name string, optional bool, items ...corev1.KeyToPath) corev1.VolumeSource {
	return corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{
		LocalObjectReference: corev1.LocalObjectReference{Name: name}, Optional: &optional, Items: items,
	}}
}

func TestFilesChangeTogetherAndOnlyWhenTheyDiffer(t *testing.T) {
	c := &cluster{maps: map[string]map[string]string{"m": {"a": "1", "b": "1"}}}
	s, _ := open(t, c)
	p := pod(configMap("m", false))
	st, err := s.Ensure(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	dir := st.Places["v"].Host
	set := func() string {
		l, err := os.Readlink(filepath.Join(dir, "..data"))
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	first := set()
	if _, err := s.Ensure(t.Context(), p); err != nil || set() != first {
		t.Errorf("an unchanged volume was written again: %v", err)
	}
	c.maps["m"] = map[string]string{"a": "2", "c": "2"}
	if _, err := s.Ensure(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	if set() == first {
		t.Error("the set of files was changed in place")
	}
	for name, want := range map[string]string{"a": "2", "c": "2"} {
		if b, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(b) != want {
			t.Errorf("%s: %q %v", name, b, err)
		}
	}
	if _, err := os.Lstat(filepath.Join(dir, "b")); err == nil {
		t.Error("a key that is gone is still a file")
	}
	if sets, _ := filepath.Glob(filepath.Join(dir, "..set_*")); len(sets) != 1 {
		t.Errorf("old sets are left: %v", sets)
	}
}

func TestMissingObjectsAndKeys(t *testing.T) {
	c := &cluster{maps: map[string]map[string]string{"m": {"a": "1"}}}
	s, _ := open(t, c)
	for name, v := range map[string]struct {
		src corev1.VolumeSource
		ok  bool
	}{
		"missing object":          {configMap("none", false), false},
		"missing optional object": {configMap("none", true), true},
		"missing key":             {configMap("m", false, corev1.KeyToPath{Key: "z", Path: "z"}), false},
		"missing optional key":    {configMap("m", true, corev1.KeyToPath{Key: "z", Path: "z"}), true},
		"path that leaves":        {configMap("m", false, corev1.KeyToPath{Key: "a", Path: "../../etc/x"}), false},
		"absolute path":           {configMap("m", false, corev1.KeyToPath{Key: "a", Path: "/etc/x"}), false},
		"unknown type":            {corev1.VolumeSource{FC: &corev1.FCVolumeSource{}}, false},
	} {
		if _, err := s.Ensure(t.Context(), pod(v.src)); (err == nil) != v.ok {
			t.Errorf("%s: %v", name, err)
		}
		if err := s.Remove(t.Context(), "u"); err != nil {
			t.Fatal(err)
		}
	}
}

func TestHostPathTypes(t *testing.T) {
	s, _ := open(t, &cluster{})
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		path string
		kind corev1.HostPathType
		ok   bool
	}{
		{dir, corev1.HostPathDirectory, true},
		{file, corev1.HostPathDirectory, false},
		{file, corev1.HostPathFile, true},
		{filepath.Join(dir, "none"), corev1.HostPathFile, false},
		{filepath.Join(dir, "none"), corev1.HostPathUnset, true},
		{filepath.Join(dir, "new", "dir"), corev1.HostPathDirectoryOrCreate, true},
		{filepath.Join(dir, "newfile"), corev1.HostPathFileOrCreate, true},
		{file, corev1.HostPathSocket, false},
		{"/dev/null", corev1.HostPathCharDev, true},
		{"/dev/null", corev1.HostPathBlockDev, false},
	} {
		_, err := s.Ensure(t.Context(), pod(corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: c.path, Type: &c.kind}}))
		if (err == nil) != c.ok {
			t.Errorf("%s as %q: %v", c.path, c.kind, err)
		}
		if err := s.Remove(t.Context(), "u"); err != nil {
			t.Fatal(err)
		}
	}
}

func tokenVolume() corev1.VolumeSource {
	return corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
		{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}},
	}}}
}

func TestTokensAreKeptRenewedAndSurviveARestart(t *testing.T) {
	c := &cluster{life: time.Hour}
	s, cfg := open(t, c)
	p := pod(tokenVolume())
	st, err := s.Ensure(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	if left := time.Until(st.Next); left < 47*time.Minute || left > 48*time.Minute {
		t.Errorf("renewal in %s, want 80 %% of an hour", left)
	}
	if _, err := s.Ensure(t.Context(), p); err != nil || c.tokens != 1 {
		t.Errorf("%d tokens were asked for: %v", c.tokens, err)
	}
	if _, err := reopen(t, cfg).Ensure(t.Context(), p); err != nil || c.tokens != 1 {
		t.Errorf("after a restart %d tokens were asked for: %v", c.tokens, err)
	}
}

func TestATokenThatCannotBeRenewedStaysWhereItIs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{life: time.Hour}
		s, _ := open(t, c)
		p := pod(tokenVolume())
		st, err := s.Ensure(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(st.Places["v"].Host, "token")
		first := read(t, path)
		time.Sleep(50 * time.Minute)
		c.down = true
		if st, err := s.Ensure(t.Context(), p); err != nil || st.Stale != nil || st.Next.IsZero() {
			t.Errorf("a token that is still valid was given up: %v %v", err, st.Stale)
		}
		time.Sleep(11 * time.Minute)
		st, err = s.Ensure(t.Context(), p)
		if err != nil || st.Stale == nil || time.Until(st.Next) > time.Minute {
			t.Errorf("a container may not start, or nobody is told, or nobody tries again: %v %v, next in %s", err, st.Stale, time.Until(st.Next))
		}
		if read(t, path) != first {
			t.Error("the old token is gone")
		}
		c.down = false
		if st, err = s.Ensure(t.Context(), p); err != nil || st.Stale != nil || read(t, path) == first {
			t.Errorf("no new token after the outage: %v %v", err, st.Stale)
		}
	})
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// withVolumes is a pod whose container mounts several volumes, by name.
func withVolumes(src map[string]corev1.VolumeSource) *corev1.Pod {
	p := pod(corev1.VolumeSource{})
	p.Spec.Volumes, p.Spec.Containers[0].VolumeMounts = nil, nil
	for _, name := range slices.Sorted(maps.Keys(src)) {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: src[name]})
		p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/" + name})
	}
	return p
}

func TestWhatAPodHasSurvivesTheObjectsItWasMadeOf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{life: time.Hour, maps: map[string]map[string]string{"m": {"a": "1"}}}
		s, cfg := open(t, c)
		host := filepath.Join(t.TempDir(), "host")
		kind := corev1.HostPathDirectory
		write(t, filepath.Join(host, "f"))
		both := tokenVolume()
		both.Projected.Sources = append([]corev1.VolumeProjection{{ConfigMap: &corev1.ConfigMapProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "m"}}}}, both.Projected.Sources...)
		p := withVolumes(map[string]corev1.VolumeSource{
			"a-map": configMap("m", false), "b-host": {HostPath: &corev1.HostPathVolumeSource{Path: host, Type: &kind}}, "c-both": both,
		})
		st, err := s.Ensure(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		token := filepath.Join(st.Places["c-both"].Host, "token")
		first := read(t, token)
		delete(c.maps, "m")
		if err := os.RemoveAll(host); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Minute)
		st, err = s.Ensure(t.Context(), p)
		if err != nil || len(st.Places) != 3 {
			t.Fatalf("the pod's container could not start again: %v", err)
		}
		for _, says := range []string{"a-map", "b-host", "c-both"} {
			if st.Stale == nil || !strings.Contains(st.Stale.Error(), says) {
				t.Errorf("nobody is told of %s: %v", says, st.Stale)
			}
		}
		if read(t, token) == first {
			t.Error("the token was not renewed because other volumes failed")
		}
		for _, v := range []string{"a-map", "c-both"} {
			if read(t, filepath.Join(st.Places[v].Host, "a")) != "1" {
				t.Errorf("%s has lost its file", v)
			}
		}
		delete(c.maps, "m")
		p.Spec.Volumes = slices.DeleteFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == "b-host" })
		if _, err := reopen(t, cfg).Ensure(t.Context(), p); err != nil {
			t.Errorf("after a restart of the kubelet: %v", err)
		}
	})
}

func TestAVolumeThatNobodyMountsKeepsNobodyWaiting(t *testing.T) {
	s, _ := open(t, &cluster{})
	p := pod(configMap("none", false))
	p.Spec.Containers[0].VolumeMounts = nil
	if st, err := s.Ensure(t.Context(), p); err != nil || len(st.Places) != 0 {
		t.Errorf("%v %v", st.Places, err)
	}
}

func TestAVolumeThatWasCutShortIsMadeWhole(t *testing.T) {
	c := &cluster{maps: map[string]map[string]string{"m": {"a": "1", "b": "2"}}}
	s, _ := open(t, c)
	p := pod(configMap("m", false))
	st, err := s.Ensure(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(st.Places["v"].Host, "a")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Ensure(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	if read(t, filepath.Join(st.Places["v"].Host, "a")) != "1" {
		t.Error("the name is not back")
	}
}

func TestSecretsAndTokensAreInMemoryAndNobodyElsesBusiness(t *testing.T) {
	c := &cluster{life: time.Hour, maps: map[string]map[string]string{"m": {"a": "1"}}}
	s, cfg := open(t, c)
	p := withVolumes(map[string]corev1.VolumeSource{
		"secret": {Secret: &corev1.SecretVolumeSource{SecretName: "s"}}, "token": tokenVolume(), "map": configMap("m", false),
	})
	st, err := s.Ensure(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	for name, inMemory := range map[string]bool{"secret": true, "token": true, "map": false} {
		if got := strings.HasPrefix(st.Places[name].Host, cfg.Memory+"/"); got != inMemory {
			t.Errorf("%s is at %s", name, st.Places[name].Host)
		}
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(cfg.Memory, &fs); err != nil || fs.Type != unix.TMPFS_MAGIC {
		t.Errorf("file system %x: %v", fs.Type, err)
	}
	if info, err := os.Stat(cfg.Memory); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("others may look into it: %v %v", info.Mode(), err)
	}
	if err := s.Remove(t.Context(), p.UID); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(cfg.Memory); err != nil || len(left) != 0 {
		t.Errorf("left in memory: %v %v", left, err)
	}
	if err := s.Clean(t.Context()); err != nil || exists(cfg.Memory) {
		t.Errorf("the file system is left: %v", err)
	}
}

// A mesh is upgraded while its containers run on.
func TestATokenOnDiskIsRenewedWhereItsContainersSeeIt(t *testing.T) {
	c := &cluster{life: time.Hour}
	s, _ := open(t, c)
	p := pod(tokenVolume())
	old := filepath.Join(s.PodDir(p.UID), "volumes", "kubernetes.io~projected", "v")
	write(t, filepath.Join(old, "..set_1", "token"))
	if err := os.Symlink("..set_1", filepath.Join(old, "..data")); err != nil {
		t.Fatal(err)
	}
	if st, err := s.Ensure(t.Context(), p); err != nil || st.Places["v"].Host != old || read(t, filepath.Join(old, "token")) == "x" {
		t.Errorf("%v %v", st.Places, err)
	}
}
