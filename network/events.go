package network

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
	"skein.dev/skein/network/nft"
	"skein.dev/skein/network/ns"
)

// events wakes Run when links, addresses, routes or forwarding change for the pod
// network. Pods that start or end do not wake it, unless another network waits for
// the last of ours to end.
type events struct {
	wake chan struct{} // capacity 1
	done sync.WaitGroup
}

// requestReconcile lets Run reconcile soon; several calls count as one.
func (e *events) requestReconcile() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// clearRequests forgets calls of requestReconcile so far.
func (e *events) clearRequests() {
	select {
	case <-e.wake:
	default:
	}
}

// waitForGoroutines waits for the goroutines, which end with the context.
func (e *events) waitForGoroutines() { e.done.Wait() }

// subscribeNetlink opens one socket for all kinds of events. The subscriptions
// of package netlink block in the kernel, where closing them has no effect.
func (n *Network) subscribeNetlink(ctx context.Context) (*events, error) {
	h, err := ns.Open(n.cfg.NetNS)
	if err != nil {
		return nil, err
	}
	cfg := &netlink.Config{Groups: unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR |
		unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV6_ROUTE | 1<<(unix.RTNLGRP_IPV4_NETCONF-1) | 1<<(unix.RTNLGRP_IPV6_NETCONF-1)}
	if h.IsOpen() {
		defer h.Close()
		cfg.NetNS = int(h)
	}
	c, err := netlink.Dial(unix.NETLINK_ROUTE, cfg)
	if err != nil {
		return nil, fmt.Errorf("subscribe to network changes: %w", err)
	}
	e := &events{wake: make(chan struct{}, 1)}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	e.done.Go(func() {
		defer func() { stop(); _ = c.Close() }() // ctx may end before or after Receive does
		for ctx.Err() == nil {
			msgs, err := c.Receive()
			if err != nil && !errors.Is(err, unix.ENOBUFS) {
				if ctx.Err() == nil {
					n.log.WarnContext(ctx, "cannot watch network changes", "err", err)
				}
				return
			}
			// ENOBUFS means that events were lost: reconcile in any case.
			if err != nil || concernsNetwork(msgs) || n.hasYielded.Load() && slices.ContainsFunc(msgs, isLinkDeletion) {
				e.requestReconcile()
			}
		}
	})
	if n.cfg.Datapath.NoNftables {
		return e, nil
	}
	e.done.Go(func() {
		if err := nft.WatchTable(ctx, n.cfg.NetNS, masqueradeTable, e.requestReconcile); err != nil && ctx.Err() == nil {
			n.log.WarnContext(ctx, "cannot watch nftables changes", "err", err)
		}
	})
	return e, nil
}

func isLinkDeletion(m netlink.Message) bool { return m.Header.Type == unix.RTM_DELLINK }

// concernsNetwork reports whether a message is about more than a single pod.
func concernsNetwork(msgs []netlink.Message) bool {
	for _, m := range msgs {
		switch m.Header.Type {
		case unix.RTM_NEWADDR, unix.RTM_DELADDR:
			return true
		case unix.RTM_NEWLINK, unix.RTM_DELLINK:
			// The name is an attribute; no other one holds our prefix
			// after the attribute's header.
			if !bytes.Contains(m.Data, append([]byte{unix.IFLA_IFNAME, 0}, cni.LinkPrefix...)) {
				return true
			}
		case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
			const protocol = 5 // offset in struct rtmsg
			if len(m.Data) <= protocol {
				continue
			}
			gone := m.Header.Type == unix.RTM_DELROUTE && m.Data[protocol] == cni.RouteProtocol // with its pod, or by ip route flush
			if m.Data[protocol] == RouteProtocol || gone {
				return true
			}
		case unix.RTM_NEWNETCONF:
			if stopsForwarding(m) {
				return true
			}
		default:
		}
	}
	return false
}

// stopsForwarding reports whether a message says that forwarding is off for the whole machine, as
// after `sysctl --system` on an image that is hardened.
func stopsForwarding(m netlink.Message) bool {
	const (
		header              = 4    // struct netconfmsg, padded
		ifindex, forwarding = 1, 2 // NETCONFA_IFINDEX and NETCONFA_FORWARDING
		allLinks            = -1   // NETCONFA_IFINDEX_ALL
	)
	attributes, err := netlink.NewAttributeDecoder(m.Data[min(header, len(m.Data)):])
	if err != nil {
		return false
	}
	var all, off bool
	for attributes.Next() {
		switch attributes.Type() {
		case ifindex:
			all = attributes.Int32() == allLinks
		case forwarding:
			off = attributes.Int32() == 0
		}
	}
	return all && off
}
