package cli_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"unicode"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/sealkey"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/status"
	"skein.dev/skein/api/tokenkey"
	"skein.dev/skein/backup"
	"skein.dev/skein/identity"
)

const oddText = "odd\x1b[2J\a\u009b\u202e\r\nforged"

// fillWithOddText sets all strings below v, and gives slices and pointers one element.
func fillWithOddText(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(oddText)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillWithOddText(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillWithOddText(v.Index(0))
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fillWithOddText(value)
			}
		}
	default:
	}
}

// serveOddText answers each GET of the mesh's paths with oddText in all fields, and refuses all else with it.
func serveOddText(t *testing.T) string {
	t.Helper()
	replies := map[string]any{
		status.Path: &status.Mesh{}, clusterset.Path: &status.Links{}, identity.TokensPath: &identity.TokenList{}, rotation.Path: &rotation.Status{},
		setting.Path: &setting.List{}, tokenkey.Path: &tokenkey.List{}, sealkey.Path: &sealkey.List{}, logsearch.Path: &logsearch.Result{},
		backup.Path: &backup.State{}, backup.KeptPath: &[]backup.Located{},
	}
	for _, reply := range replies {
		fillWithOddText(reflect.ValueOf(reply).Elem())
	}
	m := replies[status.Path].(*status.Mesh)
	m.Peers = append(m.Peers, m.Peers[0])
	m.Peers[1].Name = "w1"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if reply := replies[r.URL.Path]; reply != nil && r.Method == http.MethodGet {
			_ = json.NewEncoder(w).Encode(reply)
		} else {
			http.Error(w, oddText, http.StatusBadRequest)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestNoVerbLetsTheTextOfOthersActOnTheTerminal(t *testing.T) {
	server, home := serveOddText(t), t.TempDir()
	for _, verb := range []string{
		"status", "status w1", "status -o json", "link list", "token list", "ca status", "setting list", "service-account-key list", "sealing-key list",
		"logs --search x -A", "setting change voters 3", "snapshot list", "snapshot schedule",
	} {
		t.Run(verb, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), "skein", append(strings.Fields(verb), "--server", server)...) // TestMain has put it into PATH
			cmd.Env = append(os.Environ(), "HOME="+home, "KUBECONFIG="+os.DevNull)
			raw, err := cmd.CombinedOutput()
			out := string(raw)
			acts := strings.ContainsFunc(out, func(r rune) bool { return r != '\n' && unicode.In(r, unicode.Cc, unicode.Bidi_Control) })
			if acts || !strings.Contains(out, `odd\u001b`) || strings.Contains(out, "\nforged") {
				t.Errorf("%v: %.600q", err, out)
			}
		})
	}
}
