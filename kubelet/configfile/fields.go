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
	ownAuthority  = "the cluster issues and renews the node's certificates"
	alwaysChecked = "the node API always authenticates and authorizes like the cluster's API"
	ownCgroups    = "a peer creates its own cgroups, under --cgroup-parent"
	noHeartbeats  = "gossip detects failures, and the Node's status is written when it changes"
	noThrottling  = "the kubelet does not throttle itself; the API server's priority and fairness does"
	noIPTables    = "a peer writes no iptables rules"
	noMemoryQoS   = "memory is only limited, neither throttled nor protected"
	noProfiles    = "the daemon's profiles are at /debug/pprof on the API"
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
		{"containerLogMaxWorkers", "1", "logs are only renamed, not compressed, so one worker is enough"},
		{"staticPodPath", "", honoured},
		{"fileCheckFrequency", "20s", honoured},
		{"staticPodURL", "", honoured},
		{"staticPodURLHeader", "", honoured},
		{"httpCheckFrequency", "20s", honoured},
		{"shutdownGracePeriod", "", honoured},
		{"shutdownGracePeriodCriticalPods", "", honoured},
		{"shutdownGracePeriodByPodPriority", "", honoured},
		{"userNamespaces.idsPerPod", "65536", "each pod has 65536 IDs"},
		{"syncFrequency", "", "pods are synced on changes, not periodically"},
		{"configMapAndSecretChangeDetectionStrategy", "Watch", "ConfigMaps and Secrets are always watched"},
		{"volumeStatsAggPeriod", "", "volumes are measured on demand"},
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
		{"cpuManagerReconcilePeriod", "", "containers are moved when the shared CPUs change, not periodically"},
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
		{"kernelMemcgNotification", "", "memory is polled, more often when it runs low"},
		{"localStorageCapacityIsolation", "true", "ephemeral storage limits are always enforced"},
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
		{"address", "0.0.0.0", "the node API listens on all addresses, because peers may use any of them"},
		{"port", "", "use --node-port instead"},
		{"readOnlyPort", "", alwaysChecked},
		{"authentication.anonymous.enabled", "false", alwaysChecked},
		{"authentication.webhook.enabled", "true", alwaysChecked},
		{"authentication.webhook.cacheTTL", "2m", alwaysChecked},
		{"authentication.x509.clientCAFile", "", "only the cluster's own CA is trusted"},
		{"authorization.mode", "Webhook", alwaysChecked},
		{"authorization.webhook.cacheAuthorizedTTL", "5m", alwaysChecked},
		{"authorization.webhook.cacheUnauthorizedTTL", "30s", alwaysChecked},
		{"tlsCertFile", "", ownAuthority},
		{"tlsPrivateKeyFile", "", ownAuthority},
		{"rotateCertificates", "true", ownAuthority},
		{"serverTLSBootstrap", "true", ownAuthority},
		{"streamingConnectionIdleTimeout", "4h", "the container runtime closes idle streams"},
		{"enableProfilingHandler", "false", noProfiles},
		{"enableContentionProfiling", "", noProfiles},
		{"enableDebugFlagsHandler", "false", "use --log-level instead"},
		{"showHiddenMetricsForVersion", "", "no metrics are hidden"},
	}
}

// peerFields returns the fields about what belongs to the whole daemon or to the mesh.
func peerFields() []field {
	return []field{
		{"clusterDNS", "", "pods query their own peer, at the tenth address of --service-cidr"},
		{"clusterDomain", "", "the first peer's --cluster-domain sets it for the whole cluster"},
		{"podCIDR", "", "the cluster assigns each machine its range"},
		{"hairpinMode", "", "pods always reach themselves through their Services"},
		{"makeIPTablesUtilChains", "false", noIPTables},
		{"iptablesMasqueradeBit", "", noIPTables},
		{"iptablesDropBit", "", noIPTables},
		{"containerRuntimeEndpoint", "", "use --runtime-endpoint instead; by default the embedded containerd runs the pods"},
		{"imageServiceEndpoint", "", "the container runtime serves the images, too"},
		{"podLogsDir", "/var/log/pods", "logs are in the data directory, and mounted at /var/log/pods"},
		{"cgroupDriver", "cgroupfs", ownCgroups},
		{"cgroupRoot", "", ownCgroups},
		{"cgroupsPerQOS", "true", ownCgroups},
		{"kubeletCgroups", "", ownCgroups},
		{"systemCgroups", "", ownCgroups},
		{"failCgroupV1", "false", "both versions of cgroups work"},
		{"oomScoreAdj", "", "the guard sets the OOM scores of the peer's processes"},
		{"maxOpenFiles", "", "the daemon inherits the hard limit of the process that started it"},
		{"protectKernelDefaults", "", "the kernel's settings for memory and panics are neither changed nor checked"},
		{"registerNode", "true", "use --engine=none for a peer without a Node"},
		{"runOnce", "", "upstream has removed it, too"},
		{"nodeStatusUpdateFrequency", "10s", noHeartbeats},
		{"nodeStatusReportFrequency", "", noHeartbeats},
		{"nodeLeaseDurationSeconds", "40", noHeartbeats},
		{"kubeAPIQPS", "", noThrottling},
		{"kubeAPIBurst", "", noThrottling},
		{"eventRecordQPS", "", noThrottling},
		{"eventBurst", "", noThrottling},
		{"contentType", "application/vnd.kubernetes.protobuf", "the daemon chooses the content type for API requests"},
		{"featureGates", "", "a peer has no feature gates"},
		{"logging", "", "the kubelet writes to the daemon's log, controlled by --log-level"},
		{"tracing", "", "the kubelet sends no traces"},
	}
}
