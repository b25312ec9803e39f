package configfile

// field is one field of KubeletConfiguration and what becomes of it.
type field struct {
	// path is its name in the file, with dots between the levels.
	path string
	// value is, in YAML, what a node does unless the field is honoured and set; "" is the zero value.
	value string
	// why is the reason for which it is not honoured, as users are told it.
	why string
}

// honoured is the why of a field that the kubelet carries out.
const honoured = ""

// The reasons that several fields have.
const (
	ownAuthority  = "the mesh issues and renews the node's certificates"
	alwaysChecked = "the node API always authenticates and authorizes as the mesh's API does"
	ownCgroups    = "a peer makes its cgroups itself, below --cgroup-parent"
	noHeartbeats  = "who lives is known by gossip, and the Node's status is written when it changes"
	noThrottling  = "the kubelet does not throttle itself; the API server's priority and fairness does"
	noIPTables    = "a peer writes no iptables rules"
	noMemoryQoS   = "memory is only limited, neither throttled nor protected"
	noProfiles    = "the daemon's profiles are at /debug/pprof of the API"
)

// listFields returns all fields of KubeletConfiguration. A test holds it complete.
func listFields() []field {
	var all []field
	for _, list := range [][]field{podFields(), imageFields(), resourceFields(), serverFields(), peerFields()} {
		all = append(all, list...)
	}
	return all
}

// podFields returns the fields about the Node and its pods.
func podFields() []field {
	return []field{
		{"maxPods", "110", honoured},
		{"podsPerCore", "", honoured},
		{"podPidsLimit", "", honoured},
		{"providerID", "", honoured},
		{"registerWithTaints", "", honoured},
		{"nodeStatusMaxImages", "50", honoured},
		{"resolvConf", "/etc/resolv.conf", honoured},
		{"seccompDefault", "false", honoured},
		{"allowedUnsafeSysctls", "", honoured},
		{"defaultPodSysctls", "", honoured},
		{"cpuCFSQuota", "true", honoured},
		{"cpuCFSQuotaPeriod", "100ms", honoured},
		{"singleProcessOOMKill", "", honoured},
		{"crashLoopBackOff.maxContainerRestartPeriod", "5m", honoured},
		{"runtimeRequestTimeout", "2m", honoured},
		{"containerLogMaxSize", "10Mi", honoured},
		{"containerLogMaxFiles", "5", honoured},
		{"containerLogMonitorInterval", "10s", honoured},
		{"containerLogMaxWorkers", "1", "logs are only renamed, not compressed: one worker does that"},
		{"staticPodPath", "", honoured},
		{"fileCheckFrequency", "20s", honoured},
		{"staticPodURL", "", honoured},
		{"staticPodURLHeader", "", honoured},
		{"httpCheckFrequency", "20s", honoured},
		{"shutdownGracePeriod", "", honoured},
		{"shutdownGracePeriodCriticalPods", "", honoured},
		{"shutdownGracePeriodByPodPriority", "", honoured},
		{"userNamespaces.idsPerPod", "65536", "each pod has 65536 ids"},
		{"syncFrequency", "", "pods are synced when something changes, not by the clock"},
		{"configMapAndSecretChangeDetectionStrategy", "Watch", "ConfigMaps and Secrets are always watched"},
		{"volumeStatsAggPeriod", "", "volumes are measured when somebody asks"},
		{"volumePluginDir", "", "there are no FlexVolume drivers"},
		{"enableControllerAttachDetach", "true", "only the controller attaches volumes"},
	}
}

// imageFields returns the fields about pulling and removing images.
func imageFields() []field {
	return []field{
		{"serializeImagePulls", "false", honoured},
		{"maxParallelImagePulls", "5", honoured},
		{"registryPullQPS", "0", honoured},
		{"registryBurst", "10", honoured},
		{"imagePullCredentialsVerificationPolicy", "NeverVerifyPreloadedImages", honoured},
		{"preloadedImagesVerificationAllowlist", "", honoured},
		{"imageGCHighThresholdPercent", "85", honoured},
		{"imageGCLowThresholdPercent", "80", honoured},
		{"imageMinimumGCAge", "2m", honoured},
		{"imageMaximumGCAge", "", honoured},
	}
}

// resourceFields returns the fields about CPUs, memory, reservations and eviction.
func resourceFields() []field {
	return []field{
		{"cpuManagerPolicy", "none", honoured},
		{"cpuManagerPolicyOptions", "", honoured},
		{"cpuManagerReconcilePeriod", "", "containers are moved when the shared CPUs change, not by the clock"},
		{"memoryManagerPolicy", "None", honoured},
		{"reservedMemory", "", honoured},
		{"topologyManagerPolicy", "none", honoured},
		{"topologyManagerScope", "container", honoured},
		{"topologyManagerPolicyOptions", "", honoured},
		{"failSwapOn", "false", honoured},
		{"memorySwap.swapBehavior", "NoSwap", honoured},
		{"memoryThrottlingFactor", "", noMemoryQoS},
		{"memoryReservationPolicy", "None", noMemoryQoS},
		{"qosReserved", "", "it is alpha"},
		{"systemReserved", "", honoured},
		{"kubeReserved", "", honoured},
		{"reservedSystemCPUs", "", honoured},
		{"systemReservedCgroup", "", honoured},
		{"kubeReservedCgroup", "", honoured},
		{"enforceNodeAllocatable", "[pods]", honoured},
		{"evictionHard", "", honoured},
		{"evictionSoft", "", honoured},
		{"evictionSoftGracePeriod", "", honoured},
		{"evictionPressureTransitionPeriod", "5m", honoured},
		{"evictionMaxPodGracePeriod", "", honoured},
		{"evictionMinimumReclaim", "", honoured},
		{"mergeDefaultEvictionSettings", "false", honoured},
		{"kernelMemcgNotification", "", "memory is measured by the clock, more often while it runs out"},
		{"localStorageCapacityIsolation", "true", "limits of ephemeral storage always hold"},
	}
}

// serverFields returns the fields about the node API.
func serverFields() []field {
	return []field{
		{"tlsMinVersion", "VersionTLS12", honoured},
		{"tlsCipherSuites", "", honoured},
		{"tlsCurvePreferences", "", honoured},
		{"enableDebuggingHandlers", "true", honoured},
		{"enableSystemLogHandler", "true", honoured},
		{"enableSystemLogQuery", "false", honoured},
		{"healthzPort", "0", honoured},
		{"healthzBindAddress", "127.0.0.1", honoured},
		{"enableServer", "true", "logs, exec and metrics of pods need the node API"},
		{"address", "0.0.0.0", "the node API listens on all addresses, by any of which peers may call it"},
		{"port", "", "--node-port says it"},
		{"readOnlyPort", "", alwaysChecked},
		{"authentication.anonymous.enabled", "false", alwaysChecked},
		{"authentication.webhook.enabled", "true", alwaysChecked},
		{"authentication.webhook.cacheTTL", "2m", alwaysChecked},
		{"authentication.x509.clientCAFile", "", "only the mesh's own authority is trusted"},
		{"authorization.mode", "Webhook", alwaysChecked},
		{"authorization.webhook.cacheAuthorizedTTL", "5m", alwaysChecked},
		{"authorization.webhook.cacheUnauthorizedTTL", "30s", alwaysChecked},
		{"tlsCertFile", "", ownAuthority},
		{"tlsPrivateKeyFile", "", ownAuthority},
		{"rotateCertificates", "true", ownAuthority},
		{"serverTLSBootstrap", "true", ownAuthority},
		{"streamingConnectionIdleTimeout", "4h", "the container runtime ends idle streams"},
		{"enableProfilingHandler", "false", noProfiles},
		{"enableContentionProfiling", "", noProfiles},
		{"enableDebugFlagsHandler", "false", "--log-level says what is logged"},
		{"showHiddenMetricsForVersion", "", "no metrics are hidden"},
	}
}

// peerFields returns the fields about what belongs to the whole daemon or to the mesh.
func peerFields() []field {
	return []field{
		{"clusterDNS", "", "pods ask their own peer, at the tenth address of --service-cidr"},
		{"clusterDomain", "", "--cluster-domain of the first peer says it for the whole mesh"},
		{"podCIDR", "", "the mesh gives each machine its range"},
		{"hairpinMode", "", "pods always reach themselves through their Services"},
		{"makeIPTablesUtilChains", "false", noIPTables},
		{"iptablesMasqueradeBit", "", noIPTables},
		{"iptablesDropBit", "", noIPTables},
		{"containerRuntimeEndpoint", "", "--runtime-endpoint says it; without that, the embedded containerd runs the pods"},
		{"imageServiceEndpoint", "", "the container runtime serves the images, too"},
		{"podLogsDir", "/var/log/pods", "logs are in the data directory, and mounted at /var/log/pods"},
		{"cgroupDriver", "cgroupfs", ownCgroups},
		{"cgroupRoot", "", ownCgroups},
		{"cgroupsPerQOS", "true", ownCgroups},
		{"kubeletCgroups", "", ownCgroups},
		{"systemCgroups", "", ownCgroups},
		{"failCgroupV1", "false", "both versions of cgroups work"},
		{"oomScoreAdj", "", "the guard sets the OOM scores of the peer's processes"},
		{"maxOpenFiles", "", "the daemon has the hard limit of what started it"},
		{"protectKernelDefaults", "", "the kernel's settings for memory and panics are neither changed nor checked"},
		{"registerNode", "true", "--engine=none makes a peer without a Node"},
		{"runOnce", "", "upstream has removed it, too"},
		{"nodeStatusUpdateFrequency", "10s", noHeartbeats},
		{"nodeStatusReportFrequency", "", noHeartbeats},
		{"nodeLeaseDurationSeconds", "40", noHeartbeats},
		{"kubeAPIQPS", "", noThrottling},
		{"kubeAPIBurst", "", noThrottling},
		{"eventRecordQPS", "", noThrottling},
		{"eventBurst", "", noThrottling},
		{"contentType", "application/vnd.kubernetes.protobuf", "the daemon chooses how it speaks to the API"},
		{"featureGates", "", "a peer has no feature gates"},
		{"logging", "", "the kubelet writes into the daemon's log, by --log-level"},
		{"tracing", "", "the kubelet sends no traces"},
	}
}
