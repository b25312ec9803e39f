package controllers

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/controllers/accounttoken"
	"skein.dev/skein/controllers/attachdetach"
	"skein.dev/skein/controllers/autoscale"
	"skein.dev/skein/controllers/csr"
	"skein.dev/skein/controllers/endpointslice"
	"skein.dev/skein/controllers/nodelifecycle"
	"skein.dev/skein/controllers/podgc"
	"skein.dev/skein/controllers/resourcequota"
)

// Options are the flags of kube-controller-manager that have a meaning in a mesh.
type Options struct {
	workers            map[string]int // by controller; one that is missing chooses itself
	terminatedPods     int
	autoscaling        autoscale.Options
	signingDuration    time.Duration
	endpointsPerSlice  int
	quotaPeriod        time.Duration
	tokenCleanupPeriod time.Duration
	volumes            attachdetach.Options
	nodes              nodelifecycle.Options
}

func defaultOptions() *Options {
	return &Options{
		workers: map[string]int{}, terminatedPods: podgc.DefaultThreshold, autoscaling: autoscale.DefaultOptions(), signingDuration: csr.DefaultLifetime,
		endpointsPerSlice: endpointslice.DefaultMaxEndpoints, quotaPeriod: resourcequota.DefaultFullCountInterval,
		tokenCleanupPeriod: accounttoken.DefaultCleanupPeriod, nodes: nodelifecycle.DefaultOptions(),
	}
}

// ParseOptions reads a list of "flag=value". Each flag is honoured, or refused with the reason.
func ParseOptions(list []string) (*Options, error) {
	o := defaultOptions()
	setters := o.listSetters()
	for _, word := range list {
		flag, value, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
		set, ok := setters[flag]
		if !ok {
			return nil, hint.Add(fmt.Errorf("%s: %s", flag, explainRefusal(flag)), "remove it; docs/reference/controllers.md lists the options")
		}
		if err := set(value); err != nil {
			return nil, fmt.Errorf("%s=%s: %w", flag, value, err)
		}
	}
	return o, nil
}

// listSetters returns what takes the value of each flag.
func (o *Options) listSetters() map[string]func(string) error {
	const hpa, century = "horizontal-pod-autoscaler-", 100 * 365 * 24 * time.Hour
	parseFloat := func(text string) (float64, error) { return strconv.ParseFloat(text, 64) }
	setters := map[string]func(string) error{
		"terminated-pod-gc-threshold":                  setWithin(&o.terminatedPods, strconv.Atoi, -1, 1<<30),
		"max-endpoints-per-slice":                      setWithin(&o.endpointsPerSlice, strconv.Atoi, 1, 1000), // the API's limit
		"cluster-signing-duration":                     setWithin(&o.signingDuration, time.ParseDuration, csr.MinLifetime, century),
		"resource-quota-sync-period":                   setWithin(&o.quotaPeriod, time.ParseDuration, time.Second, century),
		"legacy-service-account-token-clean-up-period": setWithin(&o.tokenCleanupPeriod, time.ParseDuration, time.Second, century),
		"node-eviction-rate":                           setWithin(&o.nodes.EvictionRate, parseFloat, 0.001, 1000),
		"unhealthy-zone-threshold":                     setWithin(&o.nodes.MassLossShare, parseFloat, 0, 1),
		hpa + "sync-period":                            setWithin(&o.autoscaling.SyncPeriod, time.ParseDuration, time.Second, time.Hour),
		hpa + "tolerance":                              setWithin(&o.autoscaling.Tolerance, parseFloat, 0, 1),
		hpa + "downscale-stabilization":                setWithin(&o.autoscaling.ScaleDownWindow, time.ParseDuration, 0, time.Hour), // as long as the history
		hpa + "cpu-initialization-period":              setWithin(&o.autoscaling.CPUInitializationPeriod, time.ParseDuration, 0, century),
		hpa + "initial-readiness-delay":                setWithin(&o.autoscaling.InitialReadinessDelay, time.ParseDuration, 0, century),
		"disable-force-detach-on-timeout": func(text string) (err error) {
			if o.volumes.NeverForceDetach, err = strconv.ParseBool(text); err != nil {
				return errors.New("want true or false")
			}
			return nil
		},
	}
	for flag, controller := range listWorkerFlags() {
		setters[flag] = func(text string) error {
			var n int
			err := setWithin(&n, strconv.Atoi, 1, 1000)(text)
			o.workers[controller] = n
			return err
		}
	}
	return setters
}

// setWithin returns a setter of *field that takes the values from least to most.
func setWithin[T int | float64 | time.Duration](field *T, parse func(string) (T, error), least, most T) func(string) error {
	return func(text string) error {
		if value, err := parse(text); err == nil && least <= value && value <= most {
			*field = value
			return nil
		}
		return fmt.Errorf("want a value from %v to %v", least, most)
	}
}

// listWorkerFlags returns the flags that say how many objects are reconciled at once, each with its controller.
func listWorkerFlags() map[string]string {
	return map[string]string{
		"concurrent-cron-job-syncs":                           "cronjob-controller",
		"concurrent-daemonset-syncs":                          "daemonset-controller",
		"concurrent-deployment-syncs":                         "deployment-controller",
		"concurrent-disruption-syncs":                         "disruption-controller",
		"concurrent-endpoint-syncs":                           "endpoints-controller",
		"concurrent-ephemeralvolume-syncs":                    "ephemeral-volume-controller",
		"concurrent-gc-syncs":                                 "garbage-collector-controller",
		"concurrent-horizontal-pod-autoscaler-syncs":          "horizontal-pod-autoscaler-controller",
		"concurrent-job-syncs":                                "job-controller",
		"concurrent-namespace-syncs":                          "namespace-controller",
		"concurrent-rc-syncs":                                 "replicationcontroller-controller",
		"concurrent-replicaset-syncs":                         "replicaset-controller",
		"concurrent-resource-quota-syncs":                     "resourcequota-controller",
		"concurrent-resourceclaim-syncs":                      "resourceclaim-controller",
		"concurrent-service-endpoint-syncs":                   "endpointslice-controller",
		"concurrent-serviceaccount-token-syncs":               "serviceaccount-token-controller",
		"concurrent-statefulset-syncs":                        "statefulset-controller",
		"concurrent-ttl-after-finished-syncs":                 "ttl-after-finished-controller",
		"concurrent-validating-admission-policy-status-syncs": "validatingadmissionpolicy-status-controller",
		"mirroring-concurrent-service-endpoint-syncs":         "endpointslice-mirroring-controller",
	}
}

// explainRefusal says why a flag is not honoured. The first row with a part of its name counts.
func explainRefusal(flag string) string {
	for _, row := range []struct{ parts, reason string }{
		{"kubeconfig master kube-api- leader-elect controller-start use-service-account", "the controllers run inside the daemon of the peer that holds the controllers role, each as its own user"},
		{"cert-file key-file ca-file", "the cluster manages its own keys"},
		{"cidr service-cluster-ip-range", "peers get their ranges when they join, from --cluster-cidr and --service-cidr"},
		{"node-monitor node-startup", "the peers detect failed nodes with their own probes"},
		{"secondary-node large-cluster", "nothing is evicted while most nodes are lost, regardless of cluster size and zones"},
		{"sync-period reconcile-sync batch-period", "the controller reacts to each change immediately and has no such period"},
		{"pv-recycler flex-volume provision", "volumes are provisioned and recycled only by their drivers"},
		{"cloud cluster-name route-", "--cloud-provider and --cloud-config are flags of the peer; the cloud controllers have no other options"},
		{"controllers enable-garbage-collector", "use --controllers to choose which controllers run"},
		{"concurrent- mirroring-max", "that number is fixed"},
	} {
		for part := range strings.FieldsSeq(row.parts) {
			if strings.Contains(flag, part) {
				return row.reason
			}
		}
	}
	return "the controllers have no such option"
}
