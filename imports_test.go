package skein_test

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "skein.dev/skein/"

// allowed is the architecture: a top-level folder may import only those named
// with it. Services are siblings and meet in api; daemon and cli wire them.
var allowed = map[string][]string{
	"api":         {},
	"identity":    {"api"},
	"link":        {"api"}, // the one port and its ALPN protocols: an adapter, under daemon, guard and cli
	"network":     {"api"}, // the kernel adapter
	"guard":       {"api", "link", "internal"},
	"raftstore":   {"api"},
	"gossip":      {"api"},
	"apiserver":   {"api", "internal"}, // internal: which connections use the HTTP proxy
	"sched":       {"api"},
	"controllers": {"api", "internal"}, // likewise
	"engine":      {"api", "internal"},
	"kubelet":     {"api", "network", "internal"},
	"proxy":       {"api", "network", "internal"}, // internal: which ports the load balancer has granted
	"policy":      {"api", "network"},
	"ingress":     {"api"},
	"dnsaddon":    {"api", "internal"}, // internal: the reader of users' files
	"localdisk":   {"api", "internal"},
	"logs":        {"api", "internal"}, // internal: the reader of users' files
	"upgrade":     {"api"},
	"backup":      {"api"},
	"monitor":     {"api"},
	"dashboard":   {"api"},
	"cloud":       {"api"},
	"manifests":   {"api", "internal"}, // internal: the reader of users' files
	"clusterset":  {"api", "network"},
	"daemon": {
		"api", "identity", "link", "network", "guard", "raftstore", "gossip", "apiserver", "logs",
		"sched", "controllers", "engine", "kubelet", "proxy", "policy", "ingress", "dnsaddon", "localdisk", "upgrade", "backup",
		"monitor", "dashboard", "cloud", "manifests", "clusterset", "internal",
	},
	"internal": {"api", "identity", "network"}, // identity: the head of a backup has the keys; network: the firewall knows its links
	"lab":      {"api"},
	"cli":      {"api", "identity", "link", "lab", "guard", "engine", "backup", "daemon", "upgrade", "dashboard", "cloud", "internal"}, // daemon: only its Config, which the flags fill; cloud: the lab is served as one
	"cmd":      {"cli", "daemon", "engine", "guard", "network"},
	"tests":    {"api", "lab"},
	"examples": {},
}

// layers are the packages that daemon is made of, the lowest first. Each may import those of the rows
// before its own, and the services that daemon may. Nobody else but daemon imports them.
var layers = [][]string{
	{"internal/host/parts", "internal/host/heap", "internal/host/hostaddr", "internal/host/cgroups", "internal/host/nodeauth", "internal/host/flagfile", "internal/host/cloudinit", "internal/mesh/wire", "internal/mesh/storewatch"},
	{"internal/host/datadir", "internal/host/ingressproc"},
	{"internal/host/agentdirs", "internal/host/preflight", "internal/host/launch", "internal/mesh/roster"},
	{"internal/host/teardown", "internal/mesh/fence", "internal/mesh/keys", "internal/mesh/trial", "internal/mesh/apinames", "internal/mesh/leave"},
	{"internal/mesh/join", "internal/mesh/workers", "internal/mesh/report", "internal/mesh/snapshot"},
	{"internal/mesh/recovery", "internal/mesh/witness", "internal/host/config"},
}

// findLayer returns the row of layers that has the package, -1 if none has.
func findLayer(path string) int {
	return slices.IndexFunc(layers, func(row []string) bool { return slices.Contains(row, strings.TrimPrefix(path, module)) })
}

// mayImport reports whether the tables allow an import.
func mayImport(path, imported string) bool {
	from, to := top(path), top(imported)
	switch upper, lower := findLayer(path), findLayer(imported); {
	case strings.HasPrefix(imported, module+"internal/lib/"): // leaves for all
		return from != "api"
	case strings.HasPrefix(path, module+"internal/lib/"):
		return to == "" || to == "api"
	case lower >= 0:
		return from == "daemon" || upper > lower
	case upper >= 0:
		from = "daemon"
	}
	return to == "" || to == top(path) || slices.Contains(allowed[from], to)
}

// pure packages decide; what reads or changes the world is their caller's.
var pure = map[string]bool{
	"api/dra": true, "api/fencing": true, "api/fencing/rule": true, "gossip/view": true, "ingress/gateway": true, "ingress/route": true, "kubelet/admission": true, "kubelet/allocation": true, "kubelet/hostport": true, "kubelet/lifecycle": true,
	"kubelet/nodestatus": true, "kubelet/pressure": true, "kubelet/topology": true, "policy/render": true, "proxy/owner": true, "proxy/render": true, "raftstore/decide": true, "raftstore/fsm": true,
	"sched/decide": true, "clusterset/merge": true, "api/vertical": true, "controllers/nodegroup/plan": true, "internal/host/podprobe/verdict": true,
	"internal/volume/replica": true,
}

var impure = []string{"net", "os", "os/exec", "log/slog"}

func TestPackagesImportOnlyWhatTheTableAllows(t *testing.T) {
	for _, p := range listPackages(t) {
		rel := strings.TrimPrefix(p.ImportPath, module)
		from := top(p.ImportPath)
		if from == "" {
			continue
		}
		if _, ok := allowed[from]; !ok {
			t.Errorf("%s: top-level folder %q is not in the table", p.ImportPath, from)
		}
		if strings.HasPrefix(rel, "internal/mesh/") && findLayer(rel) < 0 {
			t.Errorf("%s is in no row of layers", p.ImportPath)
		}
		for _, imp := range p.Imports {
			if !mayImport(p.ImportPath, imp) {
				t.Errorf("%s must not import %s", p.ImportPath, imp)
			}
			if pure[rel] && slices.Contains(impure, imp) {
				t.Errorf("%s is pure and must not import %s", p.ImportPath, imp)
			}
			if strings.HasPrefix(imp, "k8s.io/kubernetes/") {
				t.Errorf("%s must not import the monolith %s", p.ImportPath, imp)
			}
		}
	}
}

type listed struct {
	ImportPath string
	Imports    []string
}

func listPackages(t *testing.T) []listed {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Imports", "./...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []listed
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatalf("decode go list: %v", err)
		}
		all = append(all, p)
	}
}

func top(path string) string {
	rest, ok := strings.CutPrefix(path, module)
	if !ok {
		return ""
	}
	name, _, _ := strings.Cut(rest, "/")
	return name
}
