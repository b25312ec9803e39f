package undo

// PastRevisionPath answers GET with a [PastRevision], for the query ago=DURATION or at=TIME in
// RFC 3339. Everybody who is authenticated may ask: resource versions are no secret.
const PastRevisionPath = "/mesh/v1/past-revision"

// PastRevision is the resource version at which lists show what there was at a past time.
type PastRevision struct {
	ResourceVersion string `json:"resourceVersion"`
}
