package podprobe

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"skein.dev/skein/network/cni"
)

// hostWatch notices changes of the machine's links, addresses, routes, routing rules, forwarding and
// nftables rules. Pods that come and go are no such change, and neither are the probe's own.
type hostWatch struct {
	routing *netlink.Conn
	filters *netlink.Conn // nil if the kernel has no nftables
	links   hostLinks
}

// openWatch subscribes to the changes. The caller must call run, which closes the sockets.
func openWatch() (*hostWatch, error) {
	routing, err := subscribeToRouting()
	if err != nil {
		return nil, err
	}
	all, err := net.Interfaces()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("list links: %w", err), routing.Close())
	}
	w := &hostWatch{routing: routing, links: hostLinks{}}
	for _, l := range all {
		w.links.noteLink(uint32(l.Index), l.Name)
	}
	w.filters, _ = subscribeGroups(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES) // without it the timer is left
	return w, nil
}

// watchChanges calls changed for each change until ctx ends.
func (w *hostWatch) watchChanges(ctx context.Context, changed func()) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return receiveChanges(ctx, w.routing, w.links.isChangedBy, changed) })
	if w.filters != nil {
		g.Go(func() error { return receiveChanges(ctx, w.filters, changesForeignRules, changed) })
	}
	return g.Wait()
}

func subscribeToRouting() (*netlink.Conn, error) {
	return subscribeGroups(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK,
		unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF,
		unix.RTNLGRP_IPV6_IFADDR, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV6_NETCONF)
}

func subscribeGroups(family int, groups ...uint32) (*netlink.Conn, error) {
	c, err := netlink.Dial(family, nil)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	for _, group := range groups {
		if err := c.JoinGroup(group); err != nil {
			return nil, errors.Join(fmt.Errorf("join netlink group %d: %w", group, err), c.Close())
		}
	}
	return c, nil
}

// receiveChanges calls changed for each message that matters, and when some were lost. It closes c.
func receiveChanges(ctx context.Context, c *netlink.Conn, matters func(netlink.Message) bool, changed func()) error {
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer func() { stop(); _ = c.Close() }() // ctx may end before or after Receive does
	for ctx.Err() == nil {
		messages, err := c.Receive()
		if errors.Is(err, unix.ENOBUFS) {
			changed()
		} else if err != nil && ctx.Err() == nil {
			return fmt.Errorf("receive network changes: %w", err)
		}
		for _, m := range messages {
			if matters(m) {
				changed()
			}
		}
	}
	return nil
}

// hostLinks has the indexes of the links that do not lead to pods. It is this way round because the
// kernel tells of a new link's settings before it tells the link's name.
type hostLinks map[uint32]bool

// noteLink records a link and reports whether it is one of the host's.
func (h hostLinks) noteLink(index uint32, name string) bool {
	if strings.HasPrefix(name, cni.LinkPrefix) {
		return false
	}
	h[index] = true
	return true
}

// isChangedBy reports whether a routing message is about more than a pod.
func (h hostLinks) isChangedBy(m netlink.Message) bool {
	const (
		indexOffset  = 4 // in struct ifinfomsg and struct ifaddrmsg
		netconfSize  = 4 // of struct netconfmsg, padded
		netconfIndex = 1 // NETCONFA_IFINDEX
	)
	if len(m.Data) < indexOffset+4 {
		return false
	}
	index := binary.NativeEndian.Uint32(m.Data[indexOffset:])
	switch m.Header.Type {
	case unix.RTM_NEWLINK:
		return h.noteLink(index, string(findAttribute(m, unix.SizeofIfInfomsg, unix.IFLA_IFNAME)))
	case unix.RTM_DELLINK:
		was := h[index]
		if m.Data[0] == unix.AF_UNSPEC { // otherwise it has only left a bridge
			delete(h, index)
		}
		return was
	case unix.RTM_NEWADDR, unix.RTM_DELADDR:
		return h[index]
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		return h.isMeant(findAttribute(m, unix.SizeofRtMsg, unix.RTA_OIF))
	case unix.RTM_NEWNETCONF:
		return h.isMeant(findAttribute(m, netconfSize, netconfIndex))
	case unix.RTM_NEWRULE, unix.RTM_DELRULE:
		return true
	default:
		return false
	}
}

// isMeant reports whether an attribute with a link's index names one of the host's. One that is
// missing or negative means all links.
func (h hostLinks) isMeant(attribute []byte) bool {
	if len(attribute) != 4 {
		return true
	}
	index := binary.NativeEndian.Uint32(attribute)
	return int32(index) <= 0 || h[index]
}

// changesForeignRules reports whether an nftables message is about another program's table. Skein's
// own tables change with every pod behind a Service, so of them only a deletion counts.
func changesForeignRules(m netlink.Message) bool {
	const (
		headerSize = 4 // of struct nfgenmsg
		tableName  = 1 // the same attribute in messages about tables, chains, rules, sets and objects
	)
	switch m.Header.Type & 0xff {
	case unix.NFT_MSG_NEWGEN:
		return false
	case unix.NFT_MSG_DELTABLE:
		return true
	default:
		return !strings.HasPrefix(string(findAttribute(m, headerSize, tableName)), "skein")
	}
}

// findAttribute returns the value of an attribute that follows a header of this size, or nil.
func findAttribute(m netlink.Message, headerSize int, kind uint16) []byte {
	attributes, err := netlink.NewAttributeDecoder(m.Data[min(headerSize, len(m.Data)):])
	for err == nil && attributes.Next() {
		if attributes.Type() == kind {
			return attributes.Bytes()
		}
	}
	return nil
}
