package daemon

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
)

// readQueryFlag returns a boolean parameter of one of the mesh's own routes; absent or empty is false.
// Unlike Kubernetes' rule it refuses what it cannot read: no guess may choose the rights of a token.
func readQueryFlag(r *http.Request, name string) (bool, error) {
	text := r.URL.Query().Get(name)
	isOn, err := strconv.ParseBool(cmp.Or(text, "false"))
	if err != nil {
		return false, &refusal{code: http.StatusBadRequest, message: fmt.Sprintf("%s %q: want true or false", name, text)}
	}
	return isOn, nil
}
