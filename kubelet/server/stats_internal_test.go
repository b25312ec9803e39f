package server

import (
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestTheSummaryHasThePressureThatTheRuntimeKnows(t *testing.T) {
	got := podStats(&runtimeapi.PodSandboxStats{Linux: &runtimeapi.LinuxPodSandboxStats{
		Cpu:    &runtimeapi.CpuUsage{Psi: &runtimeapi.PsiStats{Some: &runtimeapi.PsiData{Total: 7}}},
		Io:     &runtimeapi.IoUsage{Psi: &runtimeapi.PsiStats{Full: &runtimeapi.PsiData{Avg10: 2}}},
		Memory: &runtimeapi.MemoryUsage{},
	}})
	if got.CPU.PSI.Some.Total != 7 || got.IO.PSI.Full.Avg10 != 2 || got.Memory.PSI != nil {
		t.Errorf("CPU %+v, I/O %+v, memory %+v", got.CPU.PSI, got.IO.PSI, got.Memory.PSI)
	}
}
