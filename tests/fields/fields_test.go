package fields_test

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	storagev1 "k8s.io/api/storage/v1"
)

// specs returns the objects whose specs are carried out by Skein's own
// components.
func specs() []any {
	return []any{
		corev1.PodSpec{},
		corev1.ServiceSpec{},
		corev1.PersistentVolumeClaimSpec{},
		corev1.PersistentVolumeSpec{},
		batchv1.JobSpec{},
		batchv1.CronJobSpec{},
		schedulingv1beta1.PodGroupSpec{},
		appsv1.DeploymentSpec{},
		appsv1.ReplicaSetSpec{},
		corev1.ReplicationControllerSpec{},
		appsv1.StatefulSetSpec{},
		appsv1.DaemonSetSpec{},
		autoscalingv2.HorizontalPodAutoscalerSpec{},
		policyv1.PodDisruptionBudgetSpec{},
		corev1.ResourceQuotaSpec{},
		corev1.LimitRangeSpec{},
		corev1.NodeSpec{},
		storagev1.StorageClass{},
		storagev1.CSIDriverSpec{},
		networkingv1.NetworkPolicySpec{},
		networkingv1.ServiceCIDRSpec{},
		networkingv1.IngressSpec{},
	}
}

//go:embed table.txt
var table string

// decision is the table's entry for a field.
type decision struct {
	verb string // done, told, dropped or moot
	dir  string // of the package that does it, from the module's root
	says string // told: part of what the user reads; moot: why there is nothing to do
}

// parseTable reads decisions by type ("core.PodSpec") and field.
func parseTable(t *testing.T) map[string]map[string]decision {
	t.Helper()
	line := regexp.MustCompile(`^\t(done|told|dropped|moot)(?: ([a-z/]+))?(?: "([^"]+)")?: (.+)$`)
	out := map[string]map[string]decision{}
	var fields map[string]decision
	for n, text := range strings.Split(table, "\n") {
		switch m := line.FindStringSubmatch(text); {
		case text == "" || strings.HasPrefix(text, "#"):
		case m != nil && fields != nil:
			for f := range strings.FieldsSeq(m[4]) {
				if _, twice := fields[f]; twice {
					t.Errorf("table.txt:%d: %s is decided twice", n+1, f)
				}
				fields[f] = decision{verb: m[1], dir: m[2], says: m[3]}
			}
		case !strings.HasPrefix(text, "\t"):
			fields = map[string]decision{}
			out[text] = fields
		default:
			t.Fatalf("table.txt:%d: cannot read %q", n+1, text)
		}
	}
	return out
}

func TestEveryFieldIsCarriedOutOrTheUserIsTold(t *testing.T) {
	decided, read := parseTable(t), sources{}
	seen := map[string]bool{}
	var walk func(reflect.Type)
	walk = func(typ reflect.Type) {
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, typ.Kind()) {
			typ = typ.Elem()
		}
		if typ.Kind() != reflect.Struct || !strings.HasPrefix(typ.PkgPath(), "k8s.io/api/") {
			return
		}
		name := strings.Split(typ.PkgPath(), "/")[2] + "." + typ.Name()
		if seen[name] {
			return
		}
		seen[name] = true
		left := decided[name]
		_, object := typ.FieldByName("ObjectMeta")
		for f := range typ.Fields() {
			if f.Anonymous { // it has no name that a user writes; metadata is everybody's
				walk(f.Type)
				continue
			}
			if f.Name == "Status" && object {
				continue // ours to write
			}
			d, ok := left[f.Name]
			if !ok {
				t.Errorf("%s.%s: nobody has decided what becomes of it: carry it out, or tell the user, and write it into table.txt", name, f.Name)
				continue
			}
			delete(left, f.Name)
			if err := d.check(read, f.Name); err != nil {
				t.Errorf("%s.%s: %v", name, f.Name, err)
			}
			if d.verb == "done" {
				walk(f.Type)
			}
		}
		for f := range left {
			t.Errorf("%s.%s: the API has no such field any more", name, f)
		}
	}
	for _, s := range specs() {
		walk(reflect.TypeOf(s))
	}
	for name := range decided {
		if !seen[name] {
			t.Errorf("%s: nothing that is carried out leads to this type", name)
		}
	}
}

// check looks whether the code can do what the table says of it.
func (d decision) check(read sources, field string) error {
	if d.verb == "moot" {
		if d.says == "" {
			return fmt.Errorf("moot needs a reason")
		}
		return nil
	}
	source, err := read.source(d.dir)
	if err != nil {
		return err
	}
	want := regexp.MustCompile(`\b` + field + `\b`)
	if d.verb == "told" {
		want = regexp.MustCompile(regexp.QuoteMeta(d.says))
	}
	if d.says == "" && d.verb == "told" || !want.MatchString(source) {
		return fmt.Errorf("%s by %s: its source has no %q", d.verb, d.dir, want)
	}
	return nil
}

// sources keeps what was read of packages.
type sources map[string]string

// source is all of a package's own code.
func (s sources) source(dir string) (string, error) {
	if have, ok := s[dir]; ok {
		return have, nil
	}
	files, err := filepath.Glob(filepath.Join("..", "..", dir, "*.go"))
	if err != nil || len(files) == 0 || dir == "" {
		return "", fmt.Errorf("there is no package %q", dir)
	}
	var out strings.Builder
	for _, f := range files {
		if strings.HasSuffix(f, "_test.go") {
			continue
		}
		data, err := os.ReadFile(f)
		if err != nil {
			return "", fmt.Errorf("read source: %w", err)
		}
		out.Write(data)
	}
	s[dir] = out.String()
	return s[dir], nil
}
