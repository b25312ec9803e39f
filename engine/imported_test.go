package engine_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"golang.org/x/sys/unix"

	"skein.dev/skein/engine"
)

func TestWorkersAreGivenWhatWasImportedAndNothingElse(t *testing.T) {
	const image = "skein.dev/test/small:1"
	holder := newNode(t)
	holder.start(t)
	t.Cleanup(func() { holder.stop(t, unix.SIGTERM) })
	_, err := holder.engine.Import(t.Context(), bytes.NewReader(archive(t, image, 1000)))
	must(t, err)
	x, at := holder.exchange(t, "", func() map[string]int { return nil })
	ask := func(path string, reply any) int {
		t.Helper()
		w := httptest.NewRecorder()
		x.ImportedHandler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
		if w.Code == http.StatusOK && reply != nil {
			must(t, json.Unmarshal(w.Body.Bytes(), reply))
		}
		return w.Code
	}
	var offer struct{ Target struct{ Digest string } }
	if code := ask("/image?name="+url.QueryEscape(image), &offer); code != http.StatusOK || ask("/blob/"+offer.Target.Digest, nil) != http.StatusOK {
		t.Errorf("an imported image is refused: %d, %+v", code, offer)
	}

	// Each machine's own image stands for one that a registry gave for a password.
	resp, err := http.Get("http://" + at + "/image?name=" + url.QueryEscape(engine.PauseImage))
	must(t, err)
	defer resp.Body.Close()
	must(t, json.NewDecoder(resp.Body).Decode(&offer))
	if code := ask("/image?name="+url.QueryEscape(engine.PauseImage), nil); code != http.StatusNotFound {
		t.Errorf("another image is given away: %d", code)
	}
	if code := ask("/blob/"+offer.Target.Digest, nil); code != http.StatusNotFound {
		t.Errorf("the content of another image is given away: %d", code)
	}
}
