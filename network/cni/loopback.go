package cni

import (
	"encoding/json"
	"fmt"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// LoopbackType is the name under which the program is the plugin that switches a pod's loopback
// interface on. An external containerd runs one for every pod, and does not bring it along.
const LoopbackType = "loopback"

// LoopbackFuncs returns that plugin's commands. There is nothing to undo: the interface goes
// with its namespace.
func LoopbackFuncs() skel.CNIFuncs {
	nothing := func(*skel.CmdArgs) error { return nil }
	return skel.CNIFuncs{Add: addLoopback, Del: nothing, Check: nothing}
}

func addLoopback(args *skel.CmdArgs) error {
	var c types.PluginConf
	if err := json.Unmarshal(args.StdinData, &c); err != nil {
		return types.NewError(types.ErrDecodingFailure, "cannot read the network configuration", err.Error())
	}
	pod, err := netns.GetFromPath(args.Netns)
	if err != nil {
		return fmt.Errorf("open network namespace: %w", err)
	}
	defer pod.Close()
	h, err := netlink.NewHandleAt(pod, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("enter network namespace: %w", err)
	}
	defer h.Close()
	if err := h.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}); err != nil {
		return fmt.Errorf("set loopback interface up: %w", err)
	}
	result := &current.Result{CNIVersion: current.ImplementedSpecVersion, Interfaces: []*current.Interface{{Name: "lo", Sandbox: args.Netns}}}
	return types.PrintResult(result, c.CNIVersion)
}
