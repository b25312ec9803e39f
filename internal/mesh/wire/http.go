package wire

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"

	"skein.dev/skein/identity"
)

// MaxRequest bounds what a stranger may send: four small certificate requests.
const MaxRequest = 64 << 10

// Refusal is the reason for which a request is turned away, with its HTTP status.
type Refusal struct {
	Code    int
	Message string
	Hint    string
}

func (r *Refusal) Error() string { return r.Message }

// WriteReply writes the reply, or the refusal in err.
func WriteReply(log *slog.Logger, w http.ResponseWriter, r *http.Request, reply any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err == nil {
		if err := json.NewEncoder(w).Encode(reply); err != nil {
			log.WarnContext(r.Context(), "cannot send the join reply", "err", err)
		}
		return
	}
	no := &Refusal{Code: http.StatusServiceUnavailable, Message: err.Error(), Hint: "try again, or use another peer"}
	errors.As(err, &no)
	log.InfoContext(r.Context(), "refused a join request", "from", r.RemoteAddr, "reason", no.Message)
	w.WriteHeader(no.Code)
	if err := json.NewEncoder(w).Encode(identity.JoinError{Message: no.Message, Hint: no.Hint}); err != nil {
		log.DebugContext(r.Context(), "cannot send the refusal", "err", err)
	}
}

// ReadQueryFlag returns a boolean parameter of one of the mesh's own routes; absent or empty is false.
// Unlike Kubernetes' rule it refuses what it cannot read: no guess may choose the rights of a token.
func ReadQueryFlag(r *http.Request, name string) (bool, error) {
	text := r.URL.Query().Get(name)
	isOn, err := strconv.ParseBool(cmp.Or(text, "false"))
	if err != nil {
		return false, &Refusal{Code: http.StatusBadRequest, Message: fmt.Sprintf("%s %q: want true or false", name, text)}
	}
	return isOn, nil
}

// ReadBody decodes the JSON in the body of a request, which may have up to [MaxRequest] bytes.
func ReadBody(w http.ResponseWriter, r *http.Request, into any) error {
	return json.NewDecoder(http.MaxBytesReader(w, r.Body, MaxRequest)).Decode(into)
}
