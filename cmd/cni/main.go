// Command cni is the program the container runtime runs to connect a pod.
//
// Its invariant: it stays small and static, because it is started twice a pod.
package main

import (
	"os"
	"path/filepath"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/version"

	"skein.dev/skein/network/cni"
)

func main() {
	if filepath.Base(os.Args[0]) == cni.LoopbackType {
		skel.PluginMainFuncs(cni.LoopbackFuncs(), version.All, "Skein CNI plugin: the loopback interface of a pod")
		return
	}
	skel.PluginMainFuncs(cni.Funcs(), version.All, "Skein CNI plugin: a routed veth pair for each pod")
}
