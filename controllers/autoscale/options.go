package autoscale

import "time"

// Options hold for all autoscalers; upstream has them as flags --horizontal-pod-autoscaler-*.
type Options struct {
	// SyncPeriod is the time between two looks at an autoscaler's metrics.
	SyncPeriod time.Duration
	// Tolerance and ScaleDownWindow, the stabilization window for scaling down, apply where an
	// autoscaler sets none.
	Tolerance       float64
	ScaleDownWindow time.Duration
	// InitialReadinessDelay and CPUInitializationPeriod are the times after a pod's start in which
	// its CPU usage may be that of starting.
	InitialReadinessDelay, CPUInitializationPeriod time.Duration
}

// DefaultOptions returns upstream's defaults.
func DefaultOptions() Options {
	return Options{
		SyncPeriod: 15 * time.Second, Tolerance: 0.1, ScaleDownWindow: 5 * time.Minute,
		InitialReadinessDelay: 30 * time.Second, CPUInitializationPeriod: 5 * time.Minute,
	}
}
