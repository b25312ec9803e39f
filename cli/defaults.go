package cli

// The client is built without the daemon, so it repeats these values. A test compares them.
const (
	defaultPort         = 6443
	defaultPodRange     = "10.244.0.0/16"
	flagGroupAnnotation = "skein_group"
)
