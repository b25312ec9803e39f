package configfile_test

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"skein.dev/skein/kubelet/configfile"
)

const head = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// resolve returns the settings of the files, and the names of those that are not honoured.
func resolve(file, dropIns string, peer configfile.Settings) (configfile.Settings, []string, error) {
	d, err := configfile.Read(file, dropIns)
	if err != nil {
		return peer, nil, err
	}
	s, ignored, err := d.Resolve(peer)
	var names []string
	for _, i := range ignored {
		names = append(names, i.Field)
	}
	configfile.SetDefaults(&s)
	return s, names, err
}

func TestAFileOfKubeadmLeavesThePeerItsOwn(t *testing.T) {
	peer := configfile.Settings{ClusterDNS: []string{"10.96.0.10"}, ClusterDomain: "cluster.local"}
	s, got, err := resolve("testdata/kubeadm.yaml", "", peer)
	want := []string{"authentication.x509.clientCAFile", "clusterDNS", "containerRuntimeEndpoint", "cgroupDriver"}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Fatalf("%v, not honoured: %s", err, diff)
	}
	if s.ClusterDNS[0] != "10.96.0.10" || s.CgroupDriver != "cgroupfs" || s.Authentication.X509.ClientCAFile != "" || s.RuntimeRequestTimeout.Minutes() != 2 {
		t.Errorf("got %+v", s)
	}
}

func TestSettingsAreHonouredNamedOrRefused(t *testing.T) {
	peer := configfile.Settings{SeccompDefault: new(true)}
	for _, c := range []struct{ text, ignored, err string }{
		{text: "maxPods: 20\nseccompDefault: true\nfailCgroupV1: false\nclusterDNS: []"},
		{text: "seccompDefault: false", ignored: "seccompDefault"},
		{text: "authentication: {anonymous: {enabled: true}}\nauthorization: {mode: AlwaysAllow}", ignored: "authentication.anonymous.enabled authorization.mode"},
		{text: "readOnlyPort: 10255\nlogging: nonsense", ignored: "readOnlyPort logging"},
		{text: "maxpods: 3\ncrashLoopBackOff: {max: 1s}", ignored: "crashLoopBackOff.max maxpods"},
		{text: "resolvConf: /no/such/file\ntlsMinVersion: VersionTLS10", ignored: "resolvConf tlsMinVersion"},
		{text: "tlsCipherSuites: [TLS_RSA_WITH_RC4_128_SHA]", ignored: "tlsCipherSuites: TLS_RSA_WITH_RC4_128_SHA"},
		{text: "maxPods: many", err: `maxPods: "many" is not of type int32`},
		{text: "maxPods: -1", err: "maxPods -1: must be at least 0"},
		{text: "imageMinimumGCAge: soon", err: "imageMinimumGCAge"},
		{text: "imageGCLowThresholdPercent: 90", err: "must be at most 84"},
		{text: "serializeImagePulls: true\nmaxParallelImagePulls: 2", err: "maxParallelImagePulls 2: must be at most 1"},
		{text: "allowedUnsafeSysctls: [vm.*]", err: "not namespaced"},
		{text: "registerWithTaints: [{key: a, effect: Never}]", err: "effects"},
		{text: "tlsCurvePreferences: [1]", err: "unknown key exchange"},
		{text: "crashLoopBackOff: 3", err: "crashLoopBackOff"},
		{text: "kind: KubeletConfiguration", err: "already set"},
	} {
		s, ignored, err := resolve(writeFile(t, filepath.Join(t.TempDir(), "f"), head+c.text), "", peer)
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) || strings.Join(ignored, " ") != c.ignored {
			t.Errorf("%q: got %q, %v; want %q, %q", c.text, ignored, err, c.ignored, c.err)
		}
		if err != nil {
			continue
		}
		server := &tls.Config{}
		_ = configfile.RestrictTLS(server, &s)
		weak := *s.Authentication.Anonymous.Enabled || s.Authorization.Mode != "Webhook" || s.ReadOnlyPort != 0 || !*s.SeccompDefault
		if weak || server.MinVersion < tls.VersionTLS12 || len(server.CipherSuites) > 0 {
			t.Errorf("%q weakens the node", c.text)
		}
	}
}

func TestDropInsAreMergedInTheOrderOfTheirNames(t *testing.T) {
	dir := t.TempDir()
	file := writeFile(t, filepath.Join(dir, "f"), head+"maxPods: 1\npodsPerCore: 4\nallowedUnsafeSysctls: [net.a]\ndefaultPodSysctls: {net.a: 1, net.b: 1}")
	writeFile(t, filepath.Join(dir, "d/20.conf"), head+"maxPods: 3\npodsPerCore: null")
	writeFile(t, filepath.Join(dir, "d/10.conf"), head+"maxPods: 2\nallowedUnsafeSysctls: [net.b]\ndefaultPodSysctls: {net.b: 2}")
	writeFile(t, filepath.Join(dir, "d/30.yaml"), head+"maxPods: 4")
	s, _, err := resolve(file, filepath.Join(dir, "d"), configfile.Settings{})
	if err != nil || s.MaxPods != 3 || s.PodsPerCore != 0 || !slices.Equal(s.AllowedUnsafeSysctls, []string{"net.b"}) ||
		!cmp.Equal(s.DefaultPodSysctls, map[string]string{"net.a": "1", "net.b": "2"}) {
		t.Errorf("got %+v, %v", s, err)
	}
	writeFile(t, filepath.Join(dir, "d/40.conf"), "maxPods: 5")
	if _, _, err := resolve(file, filepath.Join(dir, "d"), configfile.Settings{}); err == nil || !strings.Contains(err.Error(), "40.conf: want apiVersion") {
		t.Errorf("a drop-in without a kind: %v", err)
	}
}
