package controllers

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/accounttoken"
	"skein.dev/skein/controllers/attachdetach"
	"skein.dev/skein/controllers/autoscale"
	"skein.dev/skein/controllers/bootstraptoken"
	"skein.dev/skein/controllers/clusterrole"
	"skein.dev/skein/controllers/cronjob"
	"skein.dev/skein/controllers/csr"
	"skein.dev/skein/controllers/daemonset"
	"skein.dev/skein/controllers/deployment"
	"skein.dev/skein/controllers/devicetaint"
	"skein.dev/skein/controllers/disruption"
	"skein.dev/skein/controllers/endpoints"
	"skein.dev/skein/controllers/endpointslice"
	"skein.dev/skein/controllers/endpointslicemirroring"
	"skein.dev/skein/controllers/ephemeral"
	"skein.dev/skein/controllers/expander"
	"skein.dev/skein/controllers/gc"
	"skein.dev/skein/controllers/job"
	"skein.dev/skein/controllers/loadbalancer"
	"skein.dev/skein/controllers/migration"
	"skein.dev/skein/controllers/namespace"
	"skein.dev/skein/controllers/networkpolicy"
	"skein.dev/skein/controllers/nodegroup"
	"skein.dev/skein/controllers/nodelifecycle"
	"skein.dev/skein/controllers/podgc"
	"skein.dev/skein/controllers/policystatus"
	"skein.dev/skein/controllers/protection"
	"skein.dev/skein/controllers/replicaset"
	"skein.dev/skein/controllers/replicationcontroller"
	"skein.dev/skein/controllers/resourceclaim"
	"skein.dev/skein/controllers/resourcequota"
	"skein.dev/skein/controllers/run"
	"skein.dev/skein/controllers/serviceaccount"
	"skein.dev/skein/controllers/servicecidr"
	"skein.dev/skein/controllers/statefulset"
	"skein.dev/skein/controllers/ttlafterfinished"
	"skein.dev/skein/controllers/vertical"
	"skein.dev/skein/controllers/volumebinder"
)

// maker describes a controller: its user, the kinds it needs, and its
// constructor.
type maker struct {
	name     string
	account  string // its user, a service account of kube-system; "": kube-controller-manager's own
	needs    string // "resource.group ..." beyond what is always served
	allKinds bool   // reaches objects of every kind
	make     func(Access) (run.Controller, error)
}

// userName returns the user that the controller authenticates as, upstream's
// name.
func (m maker) userName() string {
	if m.account == "" {
		return "system:kube-controller-manager"
	}
	return "system:serviceaccount:kube-system:" + m.account
}

// adaptKitConstructor adapts the constructor of a controller that needs only a kit.
func adaptKitConstructor(build func(component.Kit) (run.Controller, error)) func(Access) (run.Controller, error) {
	return func(a Access) (run.Controller, error) { return build(a.Kit) }
}

// adaptOptionConstructor adapts the constructor of a controller that needs a kit and an option.
func adaptOptionConstructor[T any](build func(component.Kit, T) (run.Controller, error), option T) func(Access) (run.Controller, error) {
	return func(a Access) (run.Controller, error) { return build(a.Kit, option) }
}

// servesAll reports whether the API serves all resources of a list, which are
// separated by spaces.
func (c *Config) servesAll(list string) bool {
	for name := range strings.FieldsSeq(list) {
		if c.Serves == nil || !c.Serves(schema.ParseGroupResource(name)) {
			return false
		}
	}
	return true
}

func (c *Config) listMakers() []maker {
	o := c.Options
	all := []maker{
		{name: "replicaset-controller", account: "replicaset-controller", make: adaptKitConstructor(replicaset.New)},
		{name: "deployment-controller", account: "deployment-controller", make: adaptOptionConstructor(deployment.New, c.Spreader)},
		{name: "endpointslice-controller", account: "endpointslice-controller", make: adaptOptionConstructor(endpointslice.New, o.endpointsPerSlice)},
		{name: "endpoints-controller", account: "endpoint-controller", make: adaptKitConstructor(endpoints.New)},
		{name: "serviceaccount-controller", account: "service-account-controller", make: adaptKitConstructor(serviceaccount.New)},
		// It makes tokens for every account, which only kube-controller-manager may do.
		{name: "serviceaccount-token-controller", make: func(a Access) (run.Controller, error) { return accounttoken.New(a.Kit, c.MintToken, c.RootCA) }},
		{name: "node-lifecycle-controller", account: "node-controller", make: func(a Access) (run.Controller, error) {
			nodes := o.nodes
			nodes.KeepPods = !c.Selection.Runs(taintEviction)
			return nodelifecycle.New(a.Kit, c.Members, nodelifecycle.Fencing{Losses: c.Losses, LeaseTime: c.FencingTime}, nodes)
		}},
		{name: "pod-garbage-collector-controller", account: "pod-garbage-collector", make: adaptOptionConstructor(podgc.New, o.terminatedPods)},
		{name: "daemonset-controller", account: "daemon-set-controller", needs: "daemonsets.apps controllerrevisions.apps", make: adaptKitConstructor(daemonset.New)},
		{name: "statefulset-controller", account: "statefulset-controller", needs: "statefulsets.apps controllerrevisions.apps", make: func(a Access) (run.Controller, error) {
			return statefulset.New(a.Kit, c.servesAll("persistentvolumeclaims"))
		}},
		{name: "job-controller", account: "job-controller", needs: "jobs.batch", make: adaptKitConstructor(job.New)},
		{name: "cronjob-controller", account: "cronjob-controller", needs: "jobs.batch cronjobs.batch", make: adaptKitConstructor(cronjob.New)},
		{name: "ttl-after-finished-controller", account: "ttl-after-finished-controller", needs: "jobs.batch", make: adaptKitConstructor(ttlafterfinished.New)},
		{name: "replicationcontroller-controller", account: "replication-controller", needs: "replicationcontrollers", make: adaptKitConstructor(replicationcontroller.New)},
		{name: "resourcequota-controller", account: "resourcequota-controller", needs: "resourcequotas", make: func(a Access) (run.Controller, error) {
			return resourcequota.New(a.Kit, a.Metadata, c.Serves, o.quotaPeriod)
		}},
		{name: "disruption-controller", account: "disruption-controller", needs: "poddisruptionbudgets.policy statefulsets.apps", make: func(a Access) (run.Controller, error) {
			return disruption.New(a.Kit, c.Serves)
		}},
		{name: "clusterrole-aggregation-controller", account: "clusterrole-aggregation-controller", needs: "clusterroles.rbac.authorization.k8s.io", make: adaptKitConstructor(clusterrole.New)},
		{name: "persistentvolumeclaim-protection-controller", account: "pvc-protection-controller", needs: "persistentvolumeclaims", make: adaptKitConstructor(protection.NewClaims)},
		{name: "endpointslice-mirroring-controller", account: "endpointslicemirroring-controller", needs: "endpointslices.discovery.k8s.io", make: adaptKitConstructor(endpointslicemirroring.New)},
		{name: "horizontal-pod-autoscaler-controller", account: "horizontal-pod-autoscaler", needs: "horizontalpodautoscalers.autoscaling", make: adaptOptionConstructor(autoscale.New, o.autoscaling)},
		{name: "certificatesigningrequest-approving-controller", account: signing, needs: requests, make: adaptKitConstructor(csr.NewApprover)},
		{name: "certificatesigningrequest-cleaner-controller", account: signing, needs: requests, make: adaptKitConstructor(csr.NewCleaner)},
		{name: "podcertificaterequest-cleaner-controller", account: "podcertificaterequestcleaner", needs: "podcertificaterequests.certificates.k8s.io", make: adaptKitConstructor(csr.NewPodCleaner)},
		{name: "persistentvolume-binder-controller", account: "persistent-volume-binder", needs: "persistentvolumes persistentvolumeclaims storageclasses.storage.k8s.io", make: adaptKitConstructor(volumebinder.New)},
		{
			name: "persistentvolume-attach-detach-controller", account: "attachdetach-controller",
			needs: "persistentvolumes persistentvolumeclaims csidrivers.storage.k8s.io volumeattachments.storage.k8s.io", make: adaptOptionConstructor(attachdetach.New, o.volumes),
		},
		{name: "podgroup-protection-controller", account: "podgroup-protection-controller", needs: "podgroups.scheduling.k8s.io", make: adaptKitConstructor(protection.NewPodGroups)},
		{name: "persistentvolume-expander-controller", account: "expand-controller", needs: "persistentvolumeclaims", make: adaptKitConstructor(expander.New)},
		{name: "ephemeral-volume-controller", account: "ephemeral-volume-controller", needs: "persistentvolumeclaims", make: adaptKitConstructor(ephemeral.New)},
		{name: "persistentvolume-protection-controller", account: "pv-protection-controller", needs: "persistentvolumes", make: adaptKitConstructor(protection.NewVolumes)},
		{
			name: "volumeattributesclass-protection-controller", account: "volumeattributesclass-protection-controller",
			needs: "volumeattributesclasses.storage.k8s.io persistentvolumes persistentvolumeclaims", make: adaptKitConstructor(protection.NewAttributes),
		},
		{
			name: "validatingadmissionpolicy-status-controller", account: "validatingadmissionpolicy-status-controller",
			needs: "validatingadmissionpolicies.admissionregistration.k8s.io", make: adaptKitConstructor(policystatus.New),
		},
		{name: "networkpolicy-selector-controller", account: "networkpolicy-selector-controller", needs: "networkpolicies.networking.k8s.io", make: adaptKitConstructor(networkpolicy.New)},
		{name: "service-cidr-controller", account: "service-cidrs-controller", needs: "servicecidrs.networking.k8s.io ipaddresses.networking.k8s.io", make: adaptKitConstructor(servicecidr.New)},
		{
			name: "storage-version-migrator-controller", account: "storage-version-migrator-controller",
			needs: "storageversionmigrations.storagemigration.k8s.io", allKinds: true, make: func(a Access) (run.Controller, error) { return migration.New(a.Kit, a.Metadata) },
		},
		{name: "service-lb-controller", account: "service-controller", make: func(a Access) (run.Controller, error) {
			return loadbalancer.New(a.Kit, c.Members, c.servesAll("addresspools.mesh.skein.dev"))
		}},
		{name: externalIPs, account: "service-controller", make: func(a Access) (run.Controller, error) {
			return loadbalancer.NewExternal(a.Kit, c.Members)
		}},
		{name: "ingress-status-controller", account: "ingress-status-controller", make: adaptKitConstructor(loadbalancer.NewIngress)},
		{name: "namespace-controller", account: "namespace-controller", allKinds: true, make: func(a Access) (run.Controller, error) { return namespace.New(a.Kit, a.Metadata) }},
		{name: "garbage-collector-controller", account: "generic-garbage-collector", allKinds: true, make: func(a Access) (run.Controller, error) {
			return gc.New(a.Kit, a.Metadata, c.Monitor)
		}},
	}
	return slices.Concat(all, c.listAuthorityMakers(), c.listTokenMakers(), c.listAutoscalerMakers(), listDeviceMakers())
}

// listDeviceMakers returns the controllers of dynamic resource allocation.
func listDeviceMakers() []maker {
	const claims = "resourceclaims.resource.k8s.io resourceclaimtemplates.resource.k8s.io"
	return []maker{
		{name: "resourceclaim-controller", account: "resource-claim-controller", needs: claims, make: adaptKitConstructor(resourceclaim.New)},
		{name: "resourceclaim-controller", account: "resource-claim-controller", needs: claims, make: adaptKitConstructor(resourceclaim.NewCleaner)},
		{
			name: "device-taint-eviction-controller", account: "device-taint-eviction-controller",
			needs: claims + " resourceslices.resource.k8s.io devicetaintrules.resource.k8s.io", make: adaptKitConstructor(devicetaint.New),
		},
	}
}

// listAutoscalerMakers returns the autoscalers that need more than the API.
func (c *Config) listAutoscalerMakers() (all []maker) {
	if c.Definitions != nil && c.Monitor != nil {
		all = append(all, maker{name: "vertical-pod-autoscaler-controller", account: "vertical-pod-autoscaler", make: func(a Access) (run.Controller, error) {
			return vertical.New(a.Kit, vertical.Kinds{Definitions: c.Definitions, Monitor: c.Monitor})
		}})
	}
	if c.NodeGroups != nil {
		all = append(all, maker{name: "cluster-autoscaler-controller", account: "cluster-autoscaler-controller", needs: "nodegroups.mesh.skein.dev", make: func(a Access) (run.Controller, error) {
			return nodegroup.New(a.Kit, *c.NodeGroups)
		}})
	}
	return all
}

// listTokenMakers returns the controllers that look after tokens in Secrets.
func (c *Config) listTokenMakers() []maker {
	return []maker{
		{
			name: "legacy-serviceaccount-token-cleaner-controller", account: "legacy-service-account-token-cleaner",
			make: adaptOptionConstructor(accounttoken.NewCleaner, c.Options.tokenCleanupPeriod),
		},
		{name: "bootstrap-signer-controller", account: "bootstrap-signer", make: adaptKitConstructor(bootstraptoken.NewSigner)},
		{name: "token-cleaner-controller", account: "token-cleaner", make: adaptKitConstructor(bootstraptoken.NewCleaner)},
	}
}

// The resource of certificate requests, and the account of their controllers.
const (
	requests = "certificatesigningrequests.certificates.k8s.io"
	signing  = "certificate-controller"
)

// listAuthorityMakers returns the controllers that run only where the authorities are known.
func (c *Config) listAuthorityMakers() (all []maker) {
	if c.RootCA != nil {
		all = append(all,
			maker{name: "root-ca-certificate-publisher-controller", account: "root-ca-cert-publisher", make: func(a Access) (run.Controller, error) {
				return serviceaccount.NewRoot(a.Kit, c.RootCA)
			}},
			maker{name: "kube-apiserver-serving-clustertrustbundle-publisher-controller", account: "kube-apiserver-serving-clustertrustbundle-publisher", needs: "clustertrustbundles.certificates.k8s.io", make: func(a Access) (run.Controller, error) {
				return csr.NewPublisher(a.Kit, c.RootCA)
			}})
	}
	if c.ClientCA != nil && c.ServingCA != nil {
		all = append(all, maker{name: "certificatesigningrequest-signing-controller", account: signing, needs: requests, make: func(a Access) (run.Controller, error) {
			return csr.NewSigner(a.Kit, c.ClientCA, c.ServingCA, c.Options.signingDuration)
		}})
	}
	return all
}
